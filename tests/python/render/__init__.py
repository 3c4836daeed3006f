"""Tests of rendering in a real Chromium."""
