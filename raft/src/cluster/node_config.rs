//! The `NODE` text file in the data directory. It stores what a node needs to restart without flags: its addresses, the
//! number of groups and the known members.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use dolomedes_storage::{Error, Result, file};

use super::plan::PlanRules;

/// The first line of the file.
const HEADER: &str = "dolomedes node 1";
/// Maximum file size, enough for about 10,000 members.
const MAX_BYTES: u64 = 1 << 20;

/// The contents of the `NODE` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Generated before the node has a number. It makes enrolment idempotent.
    pub uuid: u128,
    /// Where the node listens, `host:port`.
    pub listen: String,
    /// The `host:port` that other nodes connect to.
    pub advertise: String,
    /// How often the node was started.
    pub starts: u64,
    /// The number of queue groups; 0 until known.
    pub groups: u32,
    /// The desired number of voters per group.
    pub voters: usize,
    /// The addresses given to find the cluster. They are stored only during an unfinished join. A node that is opened with
    /// any looks for members there, in addition to `members`.
    pub joining: Vec<String>,
    /// The last known members and their addresses. Only a hint: newer addresses replace them.
    pub members: BTreeMap<u64, String>,
}

impl NodeConfig {
    /// Loads the config of a data directory; `None` for a new one.
    ///
    /// # Errors
    /// If the file is unreadable or invalid.
    pub fn load(dir: &Path) -> Result<Option<Self>> {
        let path = place(dir);
        let size = match fs::metadata(&path) {
            Ok(found) => found.len(),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io("read", path, error)),
        };
        let bad = |why: &str| Error::corrupt(format!("`{}`", path.display()), why.to_owned());
        if size > MAX_BYTES {
            return Err(bad("it is too long"));
        }
        let text = fs::read_to_string(&path).map_err(|error| Error::io("read", &path, error))?;
        Self::parse(&text).map(Some).map_err(|why| bad(&why))
    }

    /// Saves the config durably.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, dir: &Path) -> Result<()> {
        file::replace(&place(dir), self.text().as_bytes())
    }

    fn text(&self) -> String {
        let mut text = format!(
            "{HEADER}\nuuid {:032x}\nlisten {}\nadvertise {}\nstarts {}\ngroups {}\nvoters {}\n",
            self.uuid, self.listen, self.advertise, self.starts, self.groups, self.voters
        );
        for address in &self.joining {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "joining {address}");
        }
        for (node, address) in &self.members {
            let _ = writeln!(text, "member {node} {address}");
        }
        text
    }

    fn parse(text: &str) -> std::result::Result<Self, String> {
        let mut lines = text.lines();
        match lines.next() {
            Some(HEADER) => {}
            Some(other) => return Err(format!("it begins with `{other}`, not with `{HEADER}`")),
            None => return Err("it is empty".to_owned()),
        }
        let (mut uuid, mut listen, mut advertise, mut starts, mut groups) = (None, None, None, None, None);
        let mut voters = PlanRules::default().voters;
        let (mut joining, mut members) = (Vec::new(), BTreeMap::new());
        for line in lines {
            let invalid = || format!("`{line}` is invalid");
            match line.split_once(' ').ok_or_else(invalid)? {
                ("uuid", digits) => uuid = Some(u128::from_str_radix(digits, 16).map_err(|_| invalid())?),
                ("listen", address) => listen = Some(address.to_owned()),
                ("advertise", address) => advertise = Some(address.to_owned()),
                ("starts", number) => starts = Some(number.parse().map_err(|_| invalid())?),
                ("groups", number) => groups = Some(number.parse().map_err(|_| invalid())?),
                ("voters", number) => voters = number.parse().map_err(|_| invalid())?,
                ("joining", address) => joining.push(address.to_owned()),
                ("member", rest) => {
                    let (node, address) = rest.split_once(' ').ok_or_else(invalid)?;
                    members.insert(node.parse().map_err(|_| invalid())?, address.to_owned());
                }
                _ => return Err(invalid()),
            }
        }
        let missing = |what| move || format!("the line `{what} …` is missing");
        Ok(Self {
            uuid: uuid.ok_or_else(missing("uuid"))?,
            listen: listen.ok_or_else(missing("listen"))?,
            advertise: advertise.ok_or_else(missing("advertise"))?,
            starts: starts.ok_or_else(missing("starts"))?,
            groups: groups.ok_or_else(missing("groups"))?,
            voters,
            joining,
            members,
        })
    }
}

fn place(dir: &Path) -> PathBuf {
    dir.join("NODE")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_config_round_trips_and_errors_name_the_defect() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(NodeConfig::load(dir.path()).unwrap(), None);
        let config = NodeConfig {
            uuid: 0xabc,
            listen: "0.0.0.0:7001".into(),
            advertise: "crawl-1.example:7001".into(),
            starts: 3,
            groups: 4,
            voters: 5,
            joining: vec!["c:1".into(), "d:1".into()],
            members: BTreeMap::from([(1, "a:1".into()), (17, "b:2".into())]),
        };
        config.save(dir.path()).unwrap();
        assert_eq!(NodeConfig::load(dir.path()).unwrap(), Some(config.clone()));
        for (text, says) in [
            ("", "empty"),
            ("dolomedes node 2\n", "begins with"),
            ("dolomedes node 1\nuuid 1\nlisten a:1\n", "advertise"),
            ("dolomedes node 1\nmember x y\n", "is invalid"),
        ] {
            fs::write(place(dir.path()), text).unwrap();
            let error = NodeConfig::load(dir.path()).unwrap_err().to_string();
            assert!(error.contains(says), "{error}");
        }
    }
}
