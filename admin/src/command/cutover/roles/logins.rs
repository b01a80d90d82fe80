//! Finds the application's logins that could not connect to the subscriber, or not write there.

use std::collections::BTreeMap;

use walbraid_schemas::Stop;

use super::comparison::RoleComparison;
use crate::command::cutover::obstacle::CutoverObstacle;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::session::{OrStop, Session};
use crate::servers::write_gate::{GateState, OTHER_SESSIONS};

/// Only a monitor or a read-only role needs the search for a table that it may change. A superuser
/// may change all tables, so it must own one. Tables in the schemas `$1` do not count. Reopening
/// the database gives CONNECT back to the roles `$2`.
const LOGINS: &str = "
SELECT rolname::text, quote_ident(rolname), quote_ident(datname), rolcanlogin,
    has_database_privilege(r.oid, d.oid, 'CONNECT') OR 'public' = ANY ($2::text[]) OR EXISTS (
        SELECT FROM pg_roles g WHERE g.rolname = ANY ($2) AND pg_has_role(r.oid, g.oid, 'USAGE')),
    (rolvaliduntil < now()) IS TRUE,
    quote_literal(coalesce(rolvaliduntil, 'infinity')::text), rolconnlimit,
    r.oid IN (SELECT usesysid FROM ({sessions}) s), is_monitor, everywhere, here,
    CASE WHEN rolname <> current_user AND (is_monitor OR coalesce(here, everywhere)) THEN EXISTS (
        SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't'
          AND nspname NOT IN ('walbraid', 'walbraid_ddl') AND nspname::text <> ALL ($1::text[])
          AND CASE WHEN rolsuper THEN relowner = r.oid
              ELSE has_table_privilege(r.oid, c.oid, 'INSERT, UPDATE, DELETE') END)
    ELSE false END
FROM pg_roles r JOIN pg_database d ON datname = current_database(), LATERAL (
    SELECT pg_has_role(r.oid, 'pg_read_all_stats', 'MEMBER') AS is_monitor) m, LATERAL (
    SELECT bool_or(split_part(one, '=', 2)::boolean) FILTER (WHERE setdatabase = 0) AS everywhere,
        bool_or(split_part(one, '=', 2)::boolean) FILTER (WHERE setdatabase <> 0) AS here
    FROM pg_db_role_setting, unnest(setconfig) one
    WHERE setrole = r.oid AND setdatabase IN (0, d.oid)
      AND starts_with(one, 'default_transaction_read_only=')) own";

/// The facts that decide whether a role can use one server's database.
#[derive(Debug, Default)]
pub(super) struct RoleLogin {
    /// The names of the role and of the database, for SQL.
    pub(super) quoted: String,
    pub(super) database: String,
    pub(super) can_login: bool,
    pub(super) may_connect: bool,
    pub(super) is_expired: bool,
    /// An SQL literal.
    pub(super) valid_until: String,
    pub(super) connection_limit: i32,
    pub(super) has_sessions: bool,
    pub(super) is_monitor: bool,
    /// Its own `default_transaction_read_only`, for all databases and for this one.
    pub(super) read_only: (Option<bool>, Option<bool>),
    /// It may change a table. This is known only for a monitor or a read-only role.
    pub(super) may_write: bool,
    /// A switch has closed the database, which refuses writers without the help of NOLOGIN.
    pub(super) is_database_closed: bool,
}

pub(super) type RoleLogins = BTreeMap<String, RoleLogin>;

impl RoleLogin {
    fn is_admitted(&self) -> bool {
        self.can_login && self.may_connect && self.connection_limit != 0
    }

    fn is_read_only(&self) -> bool {
        self.read_only.1.or(self.read_only.0) == Some(true)
    }

    /// The causes and the statements that remove them. `wanted` is the publisher's role.
    fn list_barriers(&self, wanted: &Self) -> Vec<(&'static str, String)> {
        let (role, database) = (&self.quoted, &self.database);
        let mut found = Vec::new();
        if !self.can_login {
            found.push(("it has NOLOGIN", format!("ALTER ROLE {role} LOGIN")));
        }
        if !self.may_connect {
            let grant = format!("GRANT CONNECT ON DATABASE {database} TO {role}");
            found.push(("it lacks CONNECT", grant));
        }
        // A role whose password has expired on both servers logs in without one.
        if self.is_expired && !wanted.is_expired {
            let renew = format!("ALTER ROLE {role} VALID UNTIL {}", wanted.valid_until);
            found.push(("its password has expired", renew));
        }
        if self.connection_limit == 0 {
            let limit = match wanted.connection_limit {
                0 => -1,
                limit => limit,
            };
            let raise = format!("ALTER ROLE {role} CONNECTION LIMIT {limit}");
            found.push(("its connection limit is 0", raise));
        }
        found
    }
}

pub(super) async fn read(server: &Session, ignored_schemas: &[String]) -> Result<RoleLogins, Stop> {
    let select = LOGINS.replace("{sessions}", OTHER_SESSIONS);
    let mut logins = RoleLogins::new();
    let state = GateState::read(server).await.or_stop(server.server())?;
    let revoked = state.record.and_then(|record| record.revoked);
    let is_database_closed = revoked.is_some();
    let revoked = Vec::from_iter(revoked.unwrap_or_default().into_keys());
    for row in server
        .fetch_all(&select, &[&ignored_schemas, &revoked])
        .await?
    {
        let login = RoleLogin {
            quoted: row.get(1),
            database: row.get(2),
            can_login: row.get(3),
            may_connect: row.get(4),
            is_expired: row.get(5),
            valid_until: row.get(6),
            connection_limit: row.get(7),
            has_sessions: row.get(8),
            is_monitor: row.get(9),
            read_only: (row.get(10), row.get(11)),
            may_write: row.get(12),
            is_database_closed,
        };
        logins.insert(row.get(0), login);
    }
    Ok(logins)
}

/// Finds the roles that are read-only only on the subscriber. Without a publisher, these are the
/// read-only roles that have the privilege to write.
pub(super) fn find_read_only(
    publisher: Option<(&RoleComparison<'_>, &RoleLogins)>,
    target: &RoleLogins,
) -> Vec<CutoverObstacle> {
    let mut found = Vec::new();
    for (name, login) in target.iter().filter(|(_, login)| login.is_read_only()) {
        let must_write = match publisher {
            None => login.is_admitted() && login.may_write,
            Some((roles, source)) => source.get(name).is_some_and(|wanted| {
                let has_access = login.may_write && wanted.is_admitted();
                !wanted.is_read_only() && (has_access || is_client(roles, name, wanted, target))
            }),
        };
        if !must_write {
            continue;
        }
        let (role, here) = (&login.quoted, format!(" IN DATABASE {}", login.database));
        let places = [(login.read_only.0, ""), (login.read_only.1, here.as_str())];
        let resets = (places.iter())
            .filter(|(setting, _)| *setting == Some(true))
            .map(|(_, place)| {
                format!("ALTER ROLE {role}{place} RESET default_transaction_read_only;")
            });
        let text = format!(
            "role {role} could not write to the subscriber, because of its own setting. Its \
             present sessions there keep that setting until they reconnect. Run this on the \
             subscriber: {}",
            Vec::from_iter(resets).join(" ")
        );
        found.push(CutoverObstacle::new(ObstacleKind::ReadOnly, name, text));
    }
    found
}

/// Finds the publisher's clients that the subscriber would refuse. An obstacle has its role's name.
pub(super) fn find_locked_out(
    roles: &RoleComparison<'_>,
    source: &RoleLogins,
    target: &RoleLogins,
) -> Vec<CutoverObstacle> {
    let mut found = Vec::new();
    for (name, wanted) in source {
        if !is_client(roles, name, wanted, target) {
            continue;
        }
        let role = &wanted.quoted;
        let (causes, statements): (Vec<_>, Vec<_>) = match target.get(name) {
            Some(login) => login.list_barriers(wanted).into_iter().unzip(),
            None => (
                vec!["it does not exist there. It will need its password too"],
                vec![format!("CREATE ROLE {role} LOGIN")],
            ),
        };
        if !causes.is_empty() {
            let text = format!(
                "role {role} could not connect to the subscriber, because {}. Run this on the \
                 subscriber: {};",
                causes.join(" and "),
                statements.join("; ")
            );
            found.push(CutoverObstacle::new(ObstacleKind::Login, name, text));
        }
    }
    found
}

/// Whether the publisher's role is a login of the application, or has sessions in its database.
pub(super) fn is_client(
    roles: &RoleComparison<'_>,
    name: &str,
    login: &RoleLogin,
    target: &RoleLogins,
) -> bool {
    // The script of `init` gives LOGIN to every role that it creates, also to a group or to an
    // owner that never logs in. The old server shows which these are.
    let never_logs_in = target.get(name).is_some_and(|old| {
        !old.can_login && (old.is_database_closed || roles.is_group_on_way_back(name))
    });
    roles.is_ordinary(name)
        && (!login.is_monitor || login.may_write)
        && (login.has_sessions || login.is_admitted() && roles.is_user(name) && !never_logs_in)
}
