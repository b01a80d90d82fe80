//! Passes connection options on to a program that uses libpq.

use crate::options::connect_options::{ConnectOptions, Host};
use crate::options::session_target::SessionTarget;

impl ConnectOptions {
    /// A connection string without the password, and the environment variables that complete it.
    /// The program must also inherit the process's `PG…` variables. `options` are further
    /// command-line options for the server.
    pub fn for_libpq(&self, options: &str) -> (String, Vec<(&'static str, String)>) {
        let options = format!("{} {options}", self.options.as_deref().unwrap_or_default());
        let timeout = self
            .connect_timeout
            .unwrap_or_default()
            .as_secs()
            .to_string();
        let mut variables = Vec::from_iter(self.password.clone().map(|text| ("PGPASSWORD", text)));
        let reordered = self.reorder_host_lists();
        let mut pairs = Vec::new();
        for (name, value) in &self.written {
            match name.as_str() {
                "password" => {}
                "servicefile" => variables.push(("PGSERVICEFILE", value.clone())),
                name => pairs.push((name, value.as_str())),
            }
        }
        // Of two values, libpq uses the later one.
        pairs.extend([
            ("dbname", self.database.as_str()),
            ("options", options.as_str()),
            ("connect_timeout", timeout.as_str()),
        ]);
        pairs.extend(reordered.iter().map(|(name, list)| (*name, list.as_str())));
        if self.target == SessionTarget::Primary {
            pairs.push(("target_session_attrs", "primary"));
        }
        (join_pairs(pairs), variables)
    }

    /// The connection string without its password. `None` if the string itself has none.
    pub fn omit_password(&self) -> Option<String> {
        let pairs = self.written.iter().filter(|(name, _)| name != "password");
        let pairs = Vec::from_iter(pairs.map(|(name, value)| (name.as_str(), value.as_str())));
        (pairs.len() < self.written.len()).then(|| join_pairs(pairs))
    }

    /// The connection string for this database, with the role of `login` and the credentials that
    /// its own string has.
    pub fn spell_with_login(&self, login: &Self) -> String {
        const CREDENTIALS: [&str; 5] = ["password", "passfile", "sslcert", "sslkey", "sslpassword"];
        let mut pairs = vec![("user", login.user()), ("dbname", self.database())];
        for (source, gives_credentials) in [(self, false), (login, true)] {
            for (name, value) in &source.written {
                let name = name.as_str();
                if CREDENTIALS.contains(&name) == gives_credentials
                    && !matches!(name, "user" | "dbname")
                {
                    pairs.push((name, value.as_str()));
                }
            }
        }
        join_pairs(pairs)
    }

    /// The parameters that put the last host first, because libpq waits for a silent one.
    fn reorder_host_lists(&self) -> Vec<(&'static str, String)> {
        if self.hosts.len() < 2 || self.preferred_host().is_none() {
            return Vec::new();
        }
        let hosts = self.ordered_hosts();
        let join =
            |item: fn(&Host) -> String| Vec::from_iter(hosts.iter().copied().map(item)).join(",");
        let mut lists = vec![
            ("host", join(|host| host.name.clone())),
            ("port", join(|host| host.port.to_string())),
        ];
        if hosts.iter().any(|host| host.address.is_some()) {
            let addresses = join(|host| host.address.map_or_else(String::new, |ip| ip.to_string()));
            lists.push(("hostaddr", addresses));
        }
        lists
    }
}

fn join_pairs(pairs: Vec<(&str, &str)>) -> String {
    let pair = |(name, value): (&str, &str)| {
        format!(
            "{name}='{}'",
            value.replace('\\', "\\\\").replace('\'', "\\'")
        )
    };
    Vec::from_iter(pairs.into_iter().map(pair)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::environment::Environment;

    #[test]
    fn another_login_gets_none_of_the_first_credentials() {
        let parse = |text: &str| ConnectOptions::parse(text, &Environment::empty()).expect("valid");
        let server = parse("host=new user=me password=mine");
        for (given, added) in [("", ""), ("password=yours", " password='yours'")] {
            let login = parse(&format!("host=old user=you {given}"));
            let expected = format!("user='you' dbname='me' host='new'{added}");
            assert_eq!(server.spell_with_login(&login), expected);
        }
    }

    #[test]
    fn the_password_goes_into_the_environment() {
        let parse = |text: &str| ConnectOptions::parse(text, &Environment::empty()).expect("valid");
        let given = parse("postgres://me:secret@a:1,b:2/it%27s%20%5C?sslmode=require");
        let (text, variables) = given.for_libpq("");
        assert!(!text.contains("secret"), "{text}");
        assert_eq!(variables, [("PGPASSWORD", "secret".to_owned())]);
        assert_eq!(format!("{:?}", parse(&text)), format!("{given:?}"));
    }
}
