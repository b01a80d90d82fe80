//! Imports between the folders of a crate go one way: from a higher layer to a lower one.
//!
//! Folders in one layer do not import each other. Nothing imports a re-export of the crate root,
//! since that would hide where an item lives.

use std::collections::BTreeMap;

use walbraid_tests::workspace::root;

use crate::text::{check, require_paths, rust};

/// Each module whose children are layered, and its layers from the bottom.
const LAYERS: &[(&str, &str)] = &[
    (
        "schemas/src",
        "incarnation lsn process sql xid < avro error < table < text < row < envelope \
         < chain exclusion schema_map < inventory < ddl sandbox table_sync",
    ),
    (
        "catalog/src",
        "name object < constants difference query spelling translation < plan \
         < builder column_order deferred local owners < command scope < creation piece",
    ),
    (
        "wire/src",
        "error < options < net < protocol < session < sql replication",
    ),
    (
        "kafka/src",
        "error http < auth < client registry < topic < table_sync",
    ),
    (
        "producer/decode/src",
        "pgoutput < error < decoder < assembler < encoder row_filter < route",
    ),
    (
        "producer/src",
        "exclusions hints < config < metrics < error < retry < source < log < claim writer < \
         stream < table_sync < command pipeline",
    ),
    (
        "consumer/apply/src",
        "text resolution < table < sql keyplan < mapping < transaction \
         < change dependency schedule < protocol < worker < engine",
    ),
    ("consumer/reader/src", "error < log"),
    (
        "consumer/subscriber/src",
        "config metrics state_role < row_code < database < store < materialized_views \
         < marks hold diagnostics local_views prepared sequences < conflicts < inspect",
    ),
    (
        "consumer/src",
        "worker < table_sync < ddl < intake < lane < pipeline",
    ),
    (
        "export/debezium/src",
        "change settings < names writer < float_text parse schema < compatibility field_type \
         refusal < convert default envelope placeholder < buffer mask < row transaction < key \
         flatten message < table < outbox",
    ),
    (
        "export/src",
        "clock config metrics read_back record_hash turns < exposure letter_case state topics \
         < context listing prepared producer < registry_watch state_topic table_topics \
         < encoders handover stream_filter < routing < event_output < writer < links < table_sync \
         < replay < session < takeover < command pipeline",
    ),
    (
        "admin/src",
        "text < config < operator < servers < stream < schema < command",
    ),
    ("admin/src/operator", "shell signals < options"),
    (
        "admin/src/servers",
        "session < published write_gate < script startup subscriber table_sync \
         < extensions stream_slot write_watch < publisher",
    ),
    (
        "admin/src/stream",
        "pending_clone < export < kafka_needs lifecycle < recovery < stream_state",
    ),
    (
        "admin/src/schema",
        "version < schema_diff < ddl schema_map writers < drift row_loss",
    ),
    (
        "admin/src/command",
        "check doctor init status teardown verify wait < clean_up setup < cutover schema \
         < promote resync",
    ),
    (
        "admin/src/command/verify",
        "conversion < plan < side < snapshot < standby < align < scan < compare directions \
         tolerance < outcome recheck row_writer < rounds < accounting earlier in_flight record \
         repair verdict < planner < acceptance < scrub",
    ),
    ("cli/src", "args < report < command < demo"),
    (
        "cli/src/command",
        "check conflicts dag doctor explain export generate init manual mark_synced promote \
         resync run schema setup skip status tail teardown verify wait < cutover",
    ),
];

/// Splits source code into words and single punctuation marks, without comments and unit tests.
fn tokens(source: &str) -> Vec<&str> {
    let code = source.split("\nmod tests {").next().unwrap();
    let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let mut tokens = Vec::new();
    for mut rest in code.lines().map(str::trim) {
        while let Some(first) = rest.chars().next().filter(|_| !rest.starts_with("// ")) {
            if rest.starts_with("//!") {
                break;
            }
            let word = rest.find(|letter| !is_word(letter)).unwrap_or(rest.len());
            let (token, after) = rest.split_at(word.max(first.len_utf8()));
            tokens.push(token);
            rest = after.trim_start();
        }
    }
    tokens
}

/// Reads one path or `use` tree, adds its absolute paths to `found`, and returns the rest.
fn read_tree<'t, 's>(
    mut tokens: &'t [&'s str],
    mut path: Vec<&'s str>,
    found: &mut Vec<Vec<&'s str>>,
) -> &'t [&'s str] {
    match tokens[0] {
        "{" => {
            while tokens[0] != "}" && tokens[1] != "}" {
                tokens = read_tree(&tokens[1..], path.clone(), found);
            }
            return &tokens[if tokens[0] == "}" { 1 } else { 2 }..];
        }
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        name => path.push(name),
    }
    match &tokens[1..] {
        [":", ":", rest @ ..] => read_tree(rest, path, found),
        ["as", _, rest @ ..] | rest => {
            found.push(path);
            rest
        }
    }
}

/// The paths from the crate root that `module` names through `crate::` or `super::`.
fn imports<'s>(module: &[&'s str], source: &'s str) -> Vec<Vec<&'s str>> {
    let (tokens, mut found) = (tokens(source), Vec::new());
    let mut rest = tokens.as_slice();
    while !rest.is_empty() {
        rest = match rest {
            // A macro can name another macro only at the crate root.
            ["$", "crate", rest @ ..] => rest,
            ["crate" | "super", ":", ":", ..] => read_tree(rest, module.to_vec(), &mut found),
            _ => &rest[1..],
        };
    }
    found
}

fn violations((parent, layers): (&str, &str), file: &str, source: &str) -> Vec<String> {
    if !file.starts_with(&format!("{parent}/")) {
        return Vec::new();
    }
    let ranks: BTreeMap<&str, usize> = (layers.split('<').enumerate())
        .flat_map(|(rank, names)| names.split_whitespace().map(move |name| (name, rank)))
        .collect();
    let depth = parent.split_once("src").unwrap().1.matches('/').count();
    let module = file.split_once("src/").unwrap().1.trim_end_matches(".rs");
    let module: Vec<&str> = module.split('/').filter(|name| *name != "mod").collect();
    let own = module[depth];
    if ["lib", "main"].contains(&own) || module.contains(&"tests") {
        return Vec::new();
    }
    let Some(own_rank) = ranks.get(own) else {
        return vec![format!("{file}: {own} is in no layer")];
    };
    let is_allowed = |name: &str| name == own || ranks.get(name).is_some_and(|r| r < own_rank);
    imports(&module, source)
        .into_iter()
        .filter(|path| path.len() > depth && path[..depth] == module[..depth])
        .filter(|path| !is_allowed(path[depth]))
        .map(|path| format!("{file}: {}", path.join("::")))
        .collect()
}

#[test]
fn folders_import_only_from_lower_layers() {
    let (files, mut findings) = (rust(), Vec::new());
    for &layers in LAYERS {
        let names = layers.1.split_whitespace().filter(|name| *name != "<");
        require_paths(names.map(|name| format!("{}/{name}", layers.0)));
        for (file, source) in &files {
            findings.extend(violations(layers, file, source));
        }
    }
    check("imports that go up or sideways", &findings);
}

#[test]
fn every_crate_of_the_product_has_layers() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let rest = manifest.split_once("\nmembers = [").unwrap().1;
    let list = rest.split_once(']').unwrap().0;
    let members = Vec::from_iter(list.split('"').skip(1).step_by(2));
    assert!(members.contains(&"admin"), "{members:?}");
    let mut findings = Vec::from_iter(members.iter().map(|member| format!("{member}/src")));
    findings.retain(|folder| folder != "tests/src" && LAYERS.iter().all(|one| one.0 != folder));
    check("crates without an entry in LAYERS", &findings);
}

#[test]
fn every_form_of_a_wrong_import_is_found() {
    for (source, count) in [
        ("use crate::low::A; use super::B; use crate::own::C;", 0),
        ("/// See [`crate::high`].", 0),
        ("use crate::high::A;", 1),
        ("use crate::peer;", 1),
        ("use crate::ReExported;", 1),
        ("use super::super::high::A;", 1),
        ("use crate::{\nlow::{A as B, C},\nhigh::D,\npeer,\n};", 2),
        ("fn f() { crate::high::g::<u8>() }", 1),
    ] {
        let found = violations(
            ("x/src", "low < own peer < high"),
            "x/src/own/file.rs",
            source,
        );
        assert_eq!(found.len(), count, "{source}: {found:?}");
    }
}
