//! Built requests, keys, downloads and logins together with other features.
