//! Named TLS profiles: what the ClientHello offers, and in which order. Plain data.
//!
//! No profile can reproduce a browser's JA3 or JA4 fingerprint. rustls shuffles the extensions of each ClientHello, and cannot send
//! GREASE suites or groups, padding, ALPS, CBC ciphers, RSA key exchange, or TLS 1.0 and 1.1.

use rustls::SupportedCipherSuite;
use rustls::crypto::aws_lc_rs::cipher_suite::*;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};

/// TLS versions, cipher suites, key exchange groups and ALPN protocols under a name.
#[derive(Clone, Copy, Debug)]
pub struct TlsProfile {
    name: &'static str,
    /// A version without suites is not offered.
    tls13: &'static [SupportedCipherSuite],
    tls12: &'static [SupportedCipherSuite],
    groups: &'static [&'static dyn SupportedKxGroup],
    /// Offered over TCP, unless an HTTP version is forced.
    pub(super) alpn: &'static [&'static str],
}

static DEFAULT: TlsProfile = TlsProfile {
    name: "default",
    tls13: &[TLS13_AES_256_GCM_SHA384, TLS13_AES_128_GCM_SHA256, TLS13_CHACHA20_POLY1305_SHA256],
    tls12: &[
        TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ],
    groups: &[X25519, SECP256R1, SECP384R1, X25519MLKEM768],
    alpn: &["h2", "http/1.1"],
};

static POST_QUANTUM_FIRST: &[&dyn SupportedKxGroup] = &[X25519MLKEM768, X25519, SECP256R1, SECP384R1];

static PROFILES: &[TlsProfile] = &[
    DEFAULT,
    TlsProfile { name: "modern", tls12: &[], groups: POST_QUANTUM_FIRST, ..DEFAULT },
    TlsProfile {
        name: "aes128",
        tls13: &[TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256],
        tls12: &[
            TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
            TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
            TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
            TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
            TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
            TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        ],
        groups: POST_QUANTUM_FIRST,
        ..DEFAULT
    },
    TlsProfile {
        name: "nist",
        tls13: &[TLS13_AES_256_GCM_SHA384, TLS13_AES_128_GCM_SHA256],
        tls12: &[
            TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
            TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
            TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
            TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        ],
        groups: &[SECP256R1, SECP384R1],
        ..DEFAULT
    },
    TlsProfile {
        name: "legacy",
        tls13: &[],
        groups: &[SECP256R1, SECP384R1, X25519],
        alpn: &["http/1.1"],
        ..DEFAULT
    },
];

impl Default for TlsProfile {
    fn default() -> Self {
        DEFAULT
    }
}

impl TlsProfile {
    /// The names of all profiles.
    pub fn names() -> impl Iterator<Item = &'static str> {
        PROFILES.iter().map(|profile| profile.name)
    }

    /// The profile with this name.
    pub fn named(name: &str) -> Option<Self> {
        PROFILES.iter().find(|profile| profile.name == name).copied()
    }

    /// Whether it offers TLS 1.3, which QUIC requires.
    pub fn allows_http3(&self) -> bool {
        !self.tls13.is_empty()
    }

    pub(super) fn versions(&self) -> Vec<&'static rustls::SupportedProtocolVersion> {
        [self.tls13, self.tls12].iter().filter_map(|suites| Some(suites.first()?.version())).collect()
    }

    pub(super) fn provider(&self) -> CryptoProvider {
        let cipher_suites = [self.tls13, self.tls12].concat();
        CryptoProvider { cipher_suites, kx_groups: self.groups.to_vec(), ..default_provider() }
    }
}
