"""A django-oscar shop as its manual sets one up. Its files are in $SHOP."""

import os
from pathlib import Path

import oscar
from oscar.defaults import *  # noqa: F403

ROOT = Path(os.environ["SHOP"])
SECRET_KEY, ALLOWED_HOSTS, SITE_ID, ROOT_URLCONF, STATIC_URL = "test", ["*"], 1, "urls", "/static/"
MEDIA_ROOT, MEDIA_URL = ROOT / "media", "/media/"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ROOT / "shop.db", "OPTIONS": {"timeout": 60}}}
INSTALLED_APPS = oscar.INSTALLED_APPS + ["sorl.thumbnail"]
HAYSTACK_CONNECTIONS = {"default": {"ENGINE": "haystack.backends.whoosh_backend.WhooshEngine", "PATH": str(ROOT / "index")}}
MIDDLEWARE = [
    "urls.outage",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.common.CommonMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "oscar.apps.basket.middleware.BasketMiddleware",
]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
    "oscar.apps.search.context_processors.search_form",
    "oscar.apps.checkout.context_processors.checkout",
    "oscar.core.context_processors.metadata",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "DIRS": [ROOT / "templates"],
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": PROCESSORS},
    }
]
