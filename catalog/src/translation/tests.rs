//! Tables of the translation's decisions, and a fuzz test of the scanner.
//!
//! In the cases, `@` stands for a qualifier that is translated.

use std::collections::BTreeSet;

use serde_json::{Value, from_value, json};
use walbraid_schemas::ddl::SchemaChange;
use walbraid_schemas::sql::quote::identifier;

use super::*;
use crate::{CatalogSchema, CommandPlanner, MigrationPlan, SubscriberRules};

const MEMBERS: &str = r#"[["public", "citext", "type", true], ["public", "citext", "routine", true],
    ["public", "=", "operator", true], ["public", "trgm_ops", "operator class", true],
    ["public", "digest", "routine", true], ["public", "digest", "relation", false],
    ["public", "digest", "type", false], ["public", "crypt", "routine", true],
    ["public", "crypt", "routine", false], ["public", "cube", "type", true],
    ["public", "cube", "type", false], ["billing", "ltree", "type", true]]"#;

fn create_translator(pairs: &[(&str, &str)], members: &str) -> SchemaTranslator {
    let pairs = pairs.iter().map(|one| (one.0.to_owned(), one.1.to_owned()));
    let map = SchemaMap::from_pairs(pairs).expect("the map is valid");
    SchemaTranslator::new(&map, members).expect("the members are valid")
}

fn map_public() -> SchemaTranslator {
    create_translator(&[("public", "billing")], MEMBERS)
}

/// Translates an object of table `public.t` that has one fact.
fn translate_fact(kind: ObjectKind, fact: &str, text: &str) -> CatalogObject {
    let mut object = CatalogObject::new(ObjectId::new(kind, r#""o" ON "public"."t""#), "public");
    (object.facts).insert(fact.to_owned(), text.replace('@', "public"));
    let translated = map_public().translate_object(OnPublisher::new(object));
    translated.expect("its schema is mapped")
}

fn check_certain(kind: ObjectKind, fact: &str, text: &str) {
    let object = translate_fact(kind, fact, text);
    assert_eq!(object.facts[fact], text.replace('@', "billing"));
    assert_eq!(object.translation_doubt(), None, "{text}");
}

fn translate_subjects(subjects: Value) -> SchemaChange {
    let change: SchemaChange = from_value(json!({ "subjects": subjects })).expect("it is valid");
    map_public().translate_change(OnPublisher::new(change))
}

#[test]
fn expressions_get_the_names_of_a_real_rename() {
    for sql in [
        r#""nextval"('"@"."s"'::"regclass")"#,
        r#""@"."f"("public", '"public"."t"'::"text", 'x'::"@"."mood"[])"#,
        r#"'"@"."f"("@"."t","public"."citext")'::"regprocedure""#,
        r#"'"@".*(integer,"@"."t")'::"regoperator" || '"@"'::"regnamespace""#,
        r#"'[0:1]={"\"@\".\"it''s\"",NULL}'::"regclass"[]"#,
        r#"E'"@"."a\\b''"'::"regtype" || E'\'"public".x'::"text""#,
        r#"'"public"."t"'::"other"."regclass""#,
        r#""a" OPERATOR("@".*) "b" COLLATE "@"."c""#,
        r#"CHECK ("@"."f"("public".*))"#,
        r#"("c")."public"."field" || "other"."public"."x" || "public.t"."f"()"#,
        r#"FOREIGN KEY ("a") REFERENCES "@"."digest"("id") ON UPDATE CASCADE"#,
        r#""public"."digest"("a")::"@"."digest" OPERATOR("public".=) 'x'::"public"."citext""#,
        r#"USING "gin" ("a" "public"."trgm_ops" ("siglen"='8'), ("lower"("b")) "@"."ops")"#,
        r#"'x'::"@"."cube" || 'y'::"billing"."ltree""#,
    ] {
        check_certain(ObjectKind::Constraint, "definition", sql);
    }
}

#[test]
fn queries_are_certain_where_the_grammar_allows_no_column() {
    for sql in [
        r#"SELECT "t"."public", "public".* FROM ONLY "@"."t", "@"."public" WHERE "@"."f"("t"."a")"#,
        r#"SELECT 1 FROM (("@"."a" LEFT JOIN "@"."b" "x" ON (("a"."i" = 1))) CROSS JOIN "@"."c")"#,
        r#"SELECT FROM (SELECT FROM "@"."a" LIMIT 1) "s", "@"."f"() "r"("x" "@"."e"), "@"."b""#,
        r#"SELECT "billing"."id" FROM "@"."billing""#,
        r#"SELECT JSON_VALUE("j", '$' RETURNING "@"."d"), XMLSERIALIZE(CONTENT "x" AS "@"."d")"#,
        r#"CREATE RULE "r" AS ON DELETE TO "@"."t" DO DELETE FROM "@"."a" USING "@"."b", "@"."c""#,
        r#"CREATE RULE "r" AS ON UPDATE TO "@"."t" DO (INSERT INTO "@"."digest" ("a") VALUES (1);
            UPDATE "@"."a" SET "x" = "new"."x" FROM "@"."b";)"#,
        r#"CREATE CONSTRAINT TRIGGER "g" AFTER UPDATE ON "@"."t" FROM "@"."u" FOR EACH ROW
            WHEN (("old"."a" > 1)) EXECUTE FUNCTION "@"."f"('"public"."t"')"#,
    ] {
        check_certain(ObjectKind::View, "query", sql);
    }
}

#[test]
fn uncertain_texts_have_a_reason_and_never_name_a_decoy() {
    use ObjectKind::{Default, Policy, Routine, View};
    let alias = TranslationDoubt::AliasLikeSchema("public".to_owned());
    let taken = TranslationDoubt::TakenSchema("billing".to_owned());
    let member = TranslationDoubt::AmbiguousMember("public.crypt".to_owned());
    for (kind, sql, doubt) in [
        (View, r#"SELECT "public"."a" FROM "@"."public""#, &alias),
        (View, r#"SELECT EXTRACT(day FROM "public"."a")"#, &alias),
        (View, r#"SELECT 1 IS DISTINCT FROM "public"."a""#, &alias),
        (
            View,
            r#"SELECT FROM "@"."t" GROUP BY 1, "public"."a""#,
            &alias,
        ),
        (Policy, r#"FOR SELECT USING ("public"."a")"#, &alias),
        (Routine, r#"CREATE "@"."f"() RETURN "public"."a""#, &alias),
        (Default, r#""@"."crypt"('x')"#, &member),
    ] {
        let object = translate_fact(kind, "definition", sql);
        assert_eq!(object.translation_doubt().as_ref(), Some(doubt), "{sql}");
        assert_eq!(object.facts["definition"], sql.replace('@', "billing"));
    }
    for sql in [r#""billing"."f"()"#, r#"'"billing"."s"'::"regclass""#] {
        let object = translate_fact(Default, "definition", sql);
        assert_eq!(object.translation_doubt().as_ref(), Some(&taken), "{sql}");
        assert!(!object.facts["definition"].contains("\"billing\""));
    }
}

#[test]
fn strings_keep_the_former_schema_and_are_listed() {
    let head = r#"CREATE OR REPLACE FUNCTION "@"."crypt"("a" "@"."t" DEFAULT "@"."g"())
        RETURNS SETOF "@"."t" LANGUAGE "sql" SUPPORT "@"."h""#;
    for (rest, is_listed) in [
        (r#"AS $function$ it's "public"."t" $function$"#, true),
        ("AS $f$ EXECUTE 'TABLE PUBLIC.t' $$ $f$", true),
        ("AS $f$ republic.t, t.public.x, public.citext(1) $f$", false),
        (r#"SET "search_path" TO 'a', 'public' AS $$ 1 $$"#, true),
        (r#"RETURN '(1,public.t)'::"@"."t""#, true),
        (r#"RETURN '(1,t)'::"@"."t""#, false),
        (r#"SET "a.b" TO 'public' RETURN "@"."g"()"#, false),
        (
            r#"RETURN "nextval"(('public.s'::"text")::"regclass")"#,
            true,
        ),
        (
            r#"BEGIN ATOMIC MERGE INTO "@"."t" USING "@"."u" ON "u"."b"; END"#,
            false,
        ),
    ] {
        let sql = format!("{head} {rest}");
        check_certain(ObjectKind::Routine, "definition", &sql);
        let object = translate_fact(ObjectKind::Routine, "definition", &sql);
        assert_eq!(object.former_schema().is_some(), is_listed, "{rest}");
    }
}

#[test]
fn each_fact_is_read_in_its_own_form() {
    use ObjectKind::{Column, Composite, DefaultPrivileges, Enum, Extension, Other, Table};
    for (kind, fact, text) in [
        (Column, "type", r#""@"."digest"(3)[] COLLATE "@"."c""#),
        (Column, "missing value", r#""public"."t""#),
        (Table, "qualifier", r#""@""#),
        (Table, "+of type", r#""@"."e""#),
        (Table, "inherits", r#"["\"@\".\"a\"", "\"x\".\"b\\\n\""]"#),
        (Table, "expressions", r#"[null,"\"@\".\"f\"('\t')"]"#),
        (Table, "partition bound", r#"FOR VALUES IN ('"public".t')"#),
        (Table, "options", r#"["public.x=1"]"#),
        (Composite, "attributes", r#"["\"public\" \"@\".\"e\""]"#),
        (Enum, "labels", r#"["\"public\".\"t\""]"#),
        (Extension, "schema", r#""public""#),
        (
            DefaultPrivileges,
            "clause",
            r#"FOR ROLE "public" IN SCHEMA "@""#,
        ),
        (Other, "oprcom", r#""@".<<("@"."e",integer)"#),
        (Other, "comment", r#""public"."t""#),
    ] {
        check_certain(kind, fact, text);
    }
}

#[test]
fn unusual_names_stay_names_and_a_swap_is_applied_once() {
    let long = "x".repeat(63);
    for name in ["A.b", "q\"t", "it's", "a\\b", "$$", "é ,{}", long.as_str()] {
        let translator = create_translator(&[("a", name), (name, "a")], "[]");
        let write = |first: &str, second: &str| {
            let [first, second] = [first, second].map(identifier);
            let element = first.replace('\\', "\\\\").replace('"', "\\\"");
            let [one, array] = [format!("{second}.\"s\""), format!("{{\"{element}.t\"}}")]
                .map(|text| text.replace('\'', "''"));
            format!("{first}.\"f\"('{one}'::\"regclass\", '{array}'::\"regclass\"[])")
        };
        let sql = write("a", name);
        let found = translator.translate_expression(OnPublisher::new(sql.as_str()));
        assert_eq!(found, Ok(write(name, "a")));
    }
}

#[test]
fn every_name_of_a_change_is_translated() {
    let table = json!({ "schema": "@", "name": "public" });
    let moved = json!({ "kind": "TABLE", "schema": "@", "from": "public", "to": "public" });
    let routine = json!({ "kind": "ROUTINE", "schema": "@", "name": "crypt",
        "arguments": r#""@"."t", "public"."citext""#,
        "drops": [{ "identity": r#""@"."crypt"("@"."t")"# }] });
    let document = json!({
        "subjects": [
            { "kind": "TABLE", "schema": "@", "name": "public", "target": table,
              "former_target": table, "of_type": r#""@"."e""#, "joining_rename": moved,
              "renames": [moved, { "kind": "VALUE", "from": "public", "to": "public.t" }] },
            { "kind": "SCHEMA", "schema": "@", "name": "@",
              "renames": [{ "kind": "SCHEMA", "schema": "@", "from": "other", "to": "@" }],
              "objects": [{ "kind": "schema", "schema": "@", "name": "\"@\"" }] },
            { "kind": "EXTENSION", "schema": "public", "name": "citext" },
            { "drops": [{ "kind": "CAST", "identity": r#"("public"."citext" AS "@"."e")"# }] },
            routine],
        "access": [{ "subject": routine, "comments": [{ "text": "public.t" }] }],
        "reports": [{ "object": "rule public on @.t" }, { "object": "schema @" },
            { "name": { "schema": "@", "name": "public", "arguments": r#""@"."e""# } },
            { "name": { "kind": "cast", "name": r#"("public"."citext" AS "@"."e")"# } },
            { "object": "function public.citext(@.e,republic.e)" }] });
    let [before, after] = ["public", "billing"].map(|schema| -> SchemaChange {
        serde_json::from_str(&document.to_string().replace('@', schema)).expect("it is valid")
    });
    let marked = OnPublisher::new(before.clone());
    assert_eq!(map_public().translate_change(marked.clone()), after);
    assert_eq!(SchemaTranslator::default().translate_change(marked), before);
}

#[test]
fn a_command_stops_at_an_uncertain_default_and_closes_an_uncertain_policy() {
    let table = ObjectId::new(ObjectKind::Table, r#""billing"."t""#);
    let mut target = CatalogSchema::default();
    (target.objects).insert(table.clone(), CatalogObject::new(table, "billing"));
    let describe = |kind: &str, name: &str, sql: &str| {
        translate_subjects(json!([{ "kind": "TABLE", "schema": "public", "name": "t",
            "is_superuser": true, "objects": [{ "reason": "changed", "kind": kind, "name": name,
                "schema": "public", "parent": [1, 2, 0], "facts": { "definition": sql },
                "notes": { "command": "ALL" } }] }]))
    };
    let rules = SubscriberRules::default();

    let change = describe(
        "policy",
        r#""p" ON "public"."t""#,
        r#"USING ("public"."a")"#,
    );
    let plan = CommandPlanner::new(&change, &rules).plan_policies(&target);
    let plan = plan.expect("a policy does not stop the stream");
    assert_eq!((plan.reports.len(), plan.steps.len()), (1, 1));
    assert!(plan.steps[0].statements[0].ends_with("USING (false)"));

    let change = describe("default", r#""public"."t"."a""#, r#""public"."crypt"()"#);
    let planner = CommandPlanner::new(&change, &rules);
    let stop = planner.plan_objects(target.clone(), &BTreeSet::new());
    assert!(stop.is_err_and(|stop| stop.message.contains("public.crypt")));
    // The user has chosen the extension's function.
    let id = ObjectId::new(ObjectKind::Default, r#""billing"."t"."a""#);
    let mut default = CatalogObject::new(id.clone(), "billing");
    (default.facts).insert("definition".to_owned(), r#""public"."crypt"()"#.to_owned());
    target.objects.insert(id, default);
    let plan = planner.plan_objects(target, &BTreeSet::new());
    assert_eq!(plan.map(|plan| plan.steps), Ok(Vec::new()));
}

#[test]
fn a_migration_leaves_an_uncertain_restriction_with_the_policies_that_it_limits() {
    let restrictive = translate_fact(ObjectKind::Policy, "definition", r#"USING ("public"."a")"#);
    let mut permissive = translate_fact(ObjectKind::Policy, "definition", "USING (true)");
    permissive.id.name.insert(1, 'p');
    (permissive.notes).insert("permissive".to_owned(), "true".to_owned());
    let (mut source, target) = (CatalogSchema::default(), CatalogSchema::default());
    source.objects.insert(permissive.id.clone(), permissive);
    assert_eq!(MigrationPlan::new(&source, &target, true).steps.len(), 1);
    source.objects.insert(restrictive.id.clone(), restrictive);
    let plan = MigrationPlan::new(&source, &target, true);
    assert_eq!((plan.steps.len(), plan.left.len()), (0, 2));
}

#[test]
fn random_text_survives_a_swap_and_its_inverse() {
    // Every name of the map is quoted here, as PostgreSQL prints it.
    let printed = r#""p" "q""'\" "t" . . . ( ) , ; :: * FROM SELECT JOIN CREATE RETURN OPERATOR
        AS 'x' $f$"p".t$f$ '"p"."t"'::"regclass" '{"\"p\".t"}'::"regtype"[] E'"p".\\'::"regproc""#;
    let damaged = r#"" ' E' \ $ $f$ é [ { } p '::regclass '::regclass[] IN SCHEMA TO"#;
    let swap = create_translator(&[("p", "q\"'\\"), ("q\"'\\", "p")], "[]");
    let unrelated = create_translator(&[("x", "y")], MEMBERS);
    let forms = [TextForm::Query, TextForm::Expression, TextForm::OWN_NAME];
    let (mut seed, mut changed) = (65_u64, 0);
    let mut draw = |limit: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % limit
    };
    for round in 0..6000 {
        let (is_damaged, form) = (round % 2 == 1, forms[draw(forms.len())]);
        let mut pieces = Vec::from_iter(printed.split_whitespace());
        pieces.extend(damaged.split_whitespace().filter(|_| is_damaged));
        let chosen = Vec::from_iter((0..draw(24)).map(|_| pieces[draw(pieces.len())]));
        let sql = chosen.join(if is_damaged { "" } else { " " });
        assert_eq!(unrelated.start_scanner("").translate(&sql, form), sql);
        assert_eq!(unrelated.start_scanner("").translate_json(&sql, form), sql);
        let swapped = swap.start_scanner("").translate(&sql, form);
        if !is_damaged {
            changed += usize::from(swapped != sql);
            assert_eq!(swap.start_scanner("").translate(&swapped, form), sql);
        }
    }
    assert!(changed > 1000, "{changed}");
}
