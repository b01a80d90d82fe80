//! A real PgBouncer, controlled by the script and the keys in the manual's guide to the switch.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::clients::Client;
use crate::service::Service;
use crate::workspace::root;

/// A running PgBouncer. Its directory has the manual's script, as `pooler`.
pub struct PgBouncer {
    service: Service,
    /// The URL for the application.
    pub url: String,
}

impl PgBouncer {
    /// Starts one that leads to the database of `server_url`. The password of `role` is `secret`.
    pub async fn start(server_url: &str, role: &str) -> Self {
        let (address, database) = server_url
            .rsplit_once('@')
            .and_then(|(_, rest)| rest.split_once('/'))
            .unwrap();
        let (host, port) = address.split_once(':').unwrap();
        let service = Service::start("pgbouncer", &[role, host, port, database]).await;
        let (listener, home) = (service.address("listener"), service.address("home"));
        let passwords = service.write("pgpass", "*:*:*:*:secret");
        std::fs::set_permissions(&passwords, Permissions::from_mode(0o600)).unwrap();
        let path = Client::find("psql").await.search_path();
        let environment = format!("export PGPASSFILE='{passwords}' PATH='{path}'\nconsole=");
        let script = read_guide_block("Usage: pooler ")
            .replace("console=", &environment)
            .replace("(app)", &format!("({role})"))
            .replace("localhost:6432", listener)
            .replace("/etc/pgbouncer", home);
        write_script(&Path::new(home).join("pooler"), &script);
        let url = format!("postgres://{role}:secret@{listener}/shop");
        Self { service, url }
    }

    /// The directory with the script and `pgbouncer.ini`.
    pub fn directory(&self) -> PathBuf {
        self.service.address("home").into()
    }
}

/// The text of the only code block in the switch's two guides that contains `words`.
pub fn read_guide_block(words: &str) -> String {
    let text = ["docs/guides/switch.md", "docs/guides/poolers.md"]
        .map(|page| std::fs::read_to_string(root().join(page)).unwrap())
        .concat();
    let blocks = text.split("```").skip(1).step_by(2);
    let found = Vec::from_iter(blocks.filter(|block| block.contains(words)));
    assert_eq!(found.len(), 1, "blocks with {words:?}");
    found[0].split_once('\n').unwrap().1.to_owned()
}

/// Appends the guide's section `[cutover]` to a configuration, with another script and limit.
pub fn add_switch_commands(config: &Path, script: &Path, pause_limit: &str) {
    let section = read_guide_block("[cutover]")
        .replace("./pooler", script.to_str().unwrap())
        .replace("\"5s\"", &format!("{pause_limit:?}"));
    let text = std::fs::read_to_string(config).unwrap();
    std::fs::write(config, format!("{text}\n{section}")).unwrap();
}

/// Writes an executable file.
pub fn write_script(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}
