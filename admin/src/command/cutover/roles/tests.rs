//! The remedies for pairs of role catalogs.

use super::catalog::{CatalogRole, MembershipOptions, RoleCatalog, RoleGrant};
use super::comparison::RoleComparison;
use super::logins::{self, RoleLogin, RoleLogins};
use super::settings::{self, StoredSetting};
use super::{RoleDifference, order_remedies};
use crate::command::cutover::obstacle::CutoverObstacle;

/// Reads "ROLE PROPERTY..." and "MEMBER in GROUP OPTION... [by GRANTOR]", separated by commas.
/// Role `staff` has privileges in the database.
fn parse_catalog(major: u32, text: &str) -> RoleCatalog {
    let mut catalog = RoleCatalog {
        major,
        ..RoleCatalog::default()
    };
    for item in format!("staff, web, pg_monitor, auth, {text}").split(',') {
        let words = Vec::from_iter(item.split_whitespace());
        let has = |word: &str| words.contains(&word);
        match words[..] {
            [member, "in", group, ..] => {
                let grant = RoleGrant {
                    group: group.to_owned(),
                    options: MembershipOptions {
                        inherit: has("inherit"),
                        set: has("set"),
                        admin: has("admin"),
                    },
                    grantor: item.split_once(" by ").map(|(_, one)| one.to_owned()),
                };
                let grants = catalog.grants.entry(member.to_owned()).or_default();
                grants.push(grant);
            }
            [name, ..] => {
                let attributes = words
                    .iter()
                    .filter(|one| one.starts_with(char::is_uppercase));
                let role = CatalogRole {
                    quoted: name.to_owned(),
                    attributes: attributes.map(|one| (*one).to_owned()).collect(),
                    inherits: !has("noinherit"),
                    can_login: has("login"),
                    is_builtin: name.starts_with("pg_") || has("builtin"),
                    is_reserved: name == "walbraid",
                    is_used: name == "staff",
                };
                catalog.roles.insert(name.to_owned(), role);
            }
            [] => {}
        }
    }
    catalog
}

/// The statements in their printed order. A difference without one is shown as "none;".
fn join_statements(differences: Vec<RoleDifference>) -> String {
    join_remedies(&order_remedies(differences))
}

fn join_remedies(obstacles: &[CutoverObstacle]) -> String {
    let statements = obstacles.iter().map(|one| {
        let parts = one.text.split_once("Run this on the subscriber: ");
        parts.map_or("none;", |(_, sql)| sql)
    });
    Vec::from_iter(statements).join(" ")
}

/// Each line has the publisher's roles, the subscriber's, and the remedies.
fn check_remedies(majors: (u32, u32), is_way_back: bool, cases: &[(&str, &str, &str)]) {
    for (wanted, present, expected) in cases {
        let source = parse_catalog(majors.0, wanted);
        let target = parse_catalog(majors.1, present);
        let comparison = RoleComparison::new(&source, &target, is_way_back);
        let found = join_statements(comparison.list_differences());
        assert_eq!(found, *expected, "{wanted} | {present}");
    }
}

#[test]
fn a_membership_gets_the_publishers_options_after_all_excess_is_revoked() {
    let cases = [
        ("web in staff set", "web in staff set", ""),
        (
            "web noinherit, web in staff set",
            "",
            "ALTER ROLE web NOINHERIT; GRANT staff TO web WITH INHERIT FALSE, SET TRUE;",
        ),
        (
            "web in staff inherit admin",
            "web in staff set",
            "REVOKE SET OPTION FOR staff FROM web; \
             GRANT staff TO web WITH INHERIT TRUE, SET FALSE, ADMIN TRUE;",
        ),
        (
            "web in staff inherit set",
            "web in staff inherit, web in staff set by boss",
            "",
        ),
        (
            "",
            "web in staff set, web in staff admin by boss",
            "REVOKE staff FROM web; REVOKE staff FROM web GRANTED BY boss CASCADE;",
        ),
        (
            "web in staff set",
            "staff in pg_monitor set",
            "REVOKE pg_monitor FROM staff; GRANT staff TO web WITH INHERIT FALSE, SET TRUE;",
        ),
        (
            "team, staff in team set, team in pg_monitor set",
            "",
            "CREATE ROLE team; GRANT team TO staff WITH INHERIT FALSE, SET TRUE; \
             GRANT pg_monitor TO team WITH INHERIT FALSE, SET TRUE;",
        ),
        ("pg_maintain, staff in pg_maintain set", "", "none;"),
    ];
    check_remedies((18, 16), false, &cases);
}

#[test]
fn an_old_subscriber_gets_the_same_meaning_or_no_statement() {
    let cases = [
        (
            "web in staff set admin",
            "",
            "ALTER ROLE web NOINHERIT; GRANT staff TO web WITH ADMIN OPTION;",
        ),
        (
            "web noinherit, web in staff inherit set",
            "web in staff inherit set",
            "",
        ),
        (
            "web in staff inherit set",
            "web noinherit, web in staff set, web in pg_monitor set",
            "REVOKE pg_monitor FROM web; ALTER ROLE web INHERIT;",
        ),
        ("web in staff inherit", "", "none;"),
        ("web in staff inherit", "web in staff inherit set", "none;"),
        (
            "web in staff set, web in pg_monitor inherit set",
            "",
            "ALTER ROLE web NOINHERIT; none; GRANT staff TO web;",
        ),
    ];
    check_remedies((18, 15), false, &cases);
}

#[test]
fn only_the_applications_roles_and_groups_with_access_are_compared() {
    let joined = "boss CREATEROLE, boss in staff admin, walbraid, walbraid in staff inherit";
    let (demote, leave) = ("staff SUPERUSER", "boss CREATEROLE, staff in boss set");
    let forward = [
        ("boss, walbraid", joined, ""),
        (joined, "boss, walbraid", ""),
        ("", "staff in auth set, web SUPERUSER", ""),
        ("", "guest, guest in staff set", ""),
        (leave, "boss CREATEROLE", ""),
        ("", leave, "REVOKE boss FROM staff;"),
        ("", demote, "ALTER ROLE staff NOSUPERUSER;"),
        ("staff CREATEDB", "", ""),
        (
            "staff BYPASSRLS",
            "staff CREATEDB",
            "ALTER ROLE staff NOCREATEDB; ALTER ROLE staff BYPASSRLS;",
        ),
        ("web in staff set", "staff builtin SUPERUSER", "none;"),
    ];
    check_remedies((18, 18), false, &forward);
    let back = [
        ("", demote, ""),
        ("", leave, ""),
        (
            "",
            "staff CREATEDB BYPASSRLS",
            "ALTER ROLE staff NOBYPASSRLS;",
        ),
        ("", "web in staff set", "REVOKE staff FROM web;"),
    ];
    check_remedies((18, 18), true, &back);
}

#[test]
fn a_login_of_one_server_gets_a_note() {
    let source = parse_catalog(18, "batch login, batch in staff set, other login");
    let target = parse_catalog(18, "guest login, guest in staff set");
    assert_eq!(
        RoleComparison::new(&source, &target, false).list_notes(),
        [
            "these roles can log in only on the publisher: batch",
            "these roles can log in only on the subscriber: guest"
        ]
    );
}

#[test]
fn the_settings_of_roles_are_compared_in_both_directions() {
    let create = |target: &str, name: &str, value: &str| StoredSetting {
        name: name.to_owned(),
        subject: target.to_lowercase(),
        target: target.to_owned(),
        value: value.to_owned(),
        shown: "?".to_owned(),
        is_listed: target != "DATABASE",
        is_compared: !name.ends_with("_mem"),
    };
    let wanted = [
        create("ROLE a", "x.Y", "1"),
        create("ROLE b", "x.y", "1"),
        create("ROLE a", "work_mem", "1"),
        create("DATABASE", "maintenance_work_mem", "1"),
    ];
    let present = [
        create("ROLE b", "work_mem", "1"),
        create("DATABASE", "maintenance_work_mem", "2"),
        create("ROLE a", "x.y", "1"),
        create("ROLE b", "x.y", "2"),
        create("ROLE b", "role", "a"),
        create("DATABASE", "TimeZone", "UTC"),
    ];
    let (found, notes) = settings::compare(&wanted, &present);
    let expected = "ALTER ROLE b SET x.y = ?; ALTER ROLE b RESET role;";
    assert_eq!(join_statements(found), expected);
    assert_eq!(notes.len(), 2);
    assert_eq!(notes[0], "only the subscriber's database sets TimeZone");
    assert!(notes[1].ends_with("shows: work_mem"), "{notes:?}");
}

/// Reads "ROLE PROPERTY...", separated by commas. A role can connect unless a property prevents it.
fn parse_logins(text: &str) -> RoleLogins {
    let mut found = RoleLogins::new();
    for item in text.split(',') {
        let words = Vec::from_iter(item.split_whitespace());
        let has = |word: &str| words.contains(&word);
        let Some(&name) = words.first() else {
            continue;
        };
        let here = (has("here") || has("not-here")).then_some(has("here"));
        let login = RoleLogin {
            quoted: name.to_owned(),
            database: "d".to_owned(),
            can_login: !has("nologin"),
            may_connect: !has("noconnect"),
            is_expired: has("expired"),
            valid_until: "'infinity'".to_owned(),
            connection_limit: if has("full") { 0 } else { 5 },
            has_sessions: has("sessions"),
            is_monitor: has("monitor"),
            read_only: (has("read-only").then_some(true), here),
            may_write: has("writes"),
            is_database_closed: has("closed"),
        };
        found.insert(name.to_owned(), login);
    }
    found
}

const CLIENT_ROLES: &str = "web in staff inherit, boss CREATEROLE, walbraid";

#[test]
fn a_client_of_the_publisher_must_be_able_to_connect_to_the_subscriber() {
    let catalog = parse_catalog(18, CLIENT_ROLES);
    let login = "ALTER ROLE staff LOGIN;";
    let all = "GRANT CONNECT ON DATABASE d TO web; ALTER ROLE web VALID UNTIL 'infinity'; \
               ALTER ROLE web CONNECTION LIMIT 5;";
    for (wanted, present, is_way_back, expected) in [
        ("web sessions", "web", false, ""),
        ("web", "web noconnect expired full", false, all),
        ("web expired sessions", "web expired", false, ""),
        ("web nologin, auth", "", false, ""),
        ("auth sessions", "", false, "CREATE ROLE auth LOGIN;"),
        ("boss sessions, walbraid sessions", "", false, ""),
        ("web monitor sessions", "", false, ""),
        ("staff monitor writes", "staff nologin", false, login),
        ("staff", "staff nologin", true, ""),
        ("staff sessions", "staff nologin", true, login),
        ("web", "web nologin", true, "ALTER ROLE web LOGIN;"),
        ("web", "web nologin closed", true, ""),
        ("staff sessions", "staff nologin closed", true, login),
    ] {
        let roles = RoleComparison::new(&catalog, &catalog, is_way_back);
        let found = logins::find_locked_out(&roles, &parse_logins(wanted), &parse_logins(present));
        assert_eq!(join_remedies(&found), expected, "{wanted} | {present}");
    }
}

#[test]
fn a_role_that_writes_must_not_be_read_only_on_the_subscriber() {
    let catalog = parse_catalog(18, CLIENT_ROLES);
    let roles = RoleComparison::new(&catalog, &catalog, false);
    let reset = "ALTER ROLE web RESET default_transaction_read_only;";
    let both = format!("{reset} {}", reset.replace("web", "web IN DATABASE d"));
    for (wanted, present, expected) in [
        (Some("web"), "web read-only", reset),
        (Some("web"), "web read-only here", both.as_str()),
        (Some("web"), "web read-only not-here", ""),
        (Some("web here"), "web read-only writes", ""),
        (Some("auth, boss"), "auth read-only, boss read-only", ""),
        (None, "web read-only", ""),
        (None, "web read-only writes nologin", ""),
        (None, "web read-only writes", reset),
    ] {
        let source = wanted.map(parse_logins);
        let publisher = source.as_ref().map(|source| (&roles, source));
        let found = logins::find_read_only(publisher, &parse_logins(present));
        assert_eq!(join_remedies(&found), expected, "{wanted:?} | {present}");
    }
}
