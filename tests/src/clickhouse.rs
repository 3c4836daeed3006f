//! A real `clickhouse-server` on loopback, with its data in a temporary directory.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{cluster::TIMEOUT, process::Process, wait::eventually};

/// The password of the user `crawler`. The user `default` has none.
pub const PASSWORD: &str = "hunter2@/x";

/// Users without a password, each with one setting in its profile.
pub const PROFILES: [(&str, &str, &str); 3] = [
    ("zstd", "network_compression_method", "zstd"),
    ("lz4hc", "network_compression_method", "lz4hc"),
    ("logged", "send_logs_level", "trace"),
];

/// The server. Dropping it kills it.
pub struct ClickHouse {
    process: Option<Process>,
    dir: tempfile::TempDir,
    /// The port of the native protocol.
    pub port: u16,
    /// The same with TLS.
    pub tls_port: u16,
    /// The port of the HTTP interface.
    pub http_port: u16,
}

impl ClickHouse {
    /// The server's binary, if it is installed.
    pub fn program() -> Option<PathBuf> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
        dirs.map(|dir| dir.join("clickhouse-server")).find(|program| program.is_file())
    }

    /// Starts an empty server and waits until it answers.
    pub fn start() -> Self {
        let dir = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
        let [port, tls_port, http_port] = [(); 3].map(|()| crate::port::reserve().port());
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(dir.path().join("cert.pem"), identity.cert.pem()).unwrap();
        fs::write(dir.path().join("key.pem"), identity.signing_key.serialize_pem()).unwrap();
        let root = dir.path().display();
        let user = "<networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota>";
        let profiles =
            PROFILES.map(|(name, key, value)| format!("<{name}><{key}>{value}</{key}></{name}>")).concat();
        let with_profile = |name: &str| user.replace("<profile>default", &format!("<profile>{name}"));
        let users =
            PROFILES.map(|(name, ..)| format!("<{name}><password/>{}</{name}>", with_profile(name))).concat();
        let config = format!(
            "<yandex>
              <logger><level>warning</level><console>1</console></logger>
              <listen_host>127.0.0.1</listen_host><tcp_port>{port}</tcp_port>
              <tcp_port_secure>{tls_port}</tcp_port_secure><http_port>{http_port}</http_port>
              <openSSL><server>
                <certificateFile>{root}/cert.pem</certificateFile><privateKeyFile>{root}/key.pem</privateKeyFile>
                <verificationMode>none</verificationMode>
              </server></openSSL>
              <path>{root}/data/</path><mark_cache_size>67108864</mark_cache_size><timezone>UTC</timezone>
              <profiles><default/>{profiles}</profiles><quotas><default/></quotas>
              <users>
                <default><password/>{user}</default><crawler><password>{PASSWORD}</password>{user}</crawler>
                {users}
              </users>
            </yandex>"
        );
        fs::write(dir.path().join("config.xml"), config).unwrap();
        let mut server = Self { process: None, dir, port, tls_port, http_port };
        server.restart();
        server
    }

    /// Kills it with SIGKILL.
    pub fn kill(&mut self) {
        self.process.take().expect("the server is not running").kill();
    }

    /// Starts it on the same ports and data.
    pub fn restart(&mut self) {
        let mut command = Command::new(Self::program().expect("install clickhouse-server"));
        command.arg(format!("--config-file={}/config.xml", self.dir().display())).current_dir(self.dir());
        let process = Process::start(command);
        eventually("ClickHouse answers", TIMEOUT, || {
            self.try_query("SELECT 1").map_err(|error| format!("{error}\n{}", process.stderr()))
        });
        self.process = Some(process);
    }

    /// Its directory, which holds its certificate `cert.pem`.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The value of `--sink` for a database, which may be followed by parameters.
    pub fn sink(&self, database: &str) -> String {
        format!("clickhouse://127.0.0.1:{}/{database}", self.port)
    }

    /// Like [`sink`](Self::sink), as the user `crawler`.
    pub fn sink_with(&self, database: &str, password: &str) -> String {
        let password: String = password.bytes().map(|byte| format!("%{byte:02X}")).collect();
        format!("clickhouse://crawler:{password}@127.0.0.1:{}/{database}", self.port)
    }

    /// Replaces [`PASSWORD`], and restarts the server to end its sessions.
    pub fn set_password(&mut self, password: &str) {
        let path = self.dir().join("config.xml");
        self.kill();
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(PASSWORD, password)).unwrap();
        self.restart();
    }

    /// `clickhouse-client` with a statement.
    pub fn client(&self, sql: &str) -> Command {
        let mut command = Command::new("clickhouse-client");
        command.args(["--host", "127.0.0.1", "--port", &self.port.to_string(), "--query", sql]);
        command
    }

    /// The result of a statement as tab-separated text.
    #[track_caller]
    pub fn query(&self, sql: &str) -> String {
        self.try_query(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// The same, or the error message.
    pub fn try_query(&self, sql: &str) -> Result<String, String> {
        let output = self.client(sql).output().expect("install clickhouse-client");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}
