//! Names that others fold, cut or confuse.

use walbraid_tests::bed::Bed;

#[tokio::test]
async fn names_with_capitals_quotes_dots_and_foreign_letters_stay_apart() {
    let tables = [
        r#""My Schema"."Weird ""T.able""#,
        r#""My Schema"."weird ""t.able""#,
        r#""My Schema"."Weird_x0020_""T.able""#,
        r#""my.schema"."select""#,
        r#"public."a.b""#,
        r#"public."Ünï""#,
        r#"public."1st""#,
        r#"public."_x0031_st""#,
    ];
    let bed = Bed::bare_with(r#"CREATE SCHEMA "My Schema"; CREATE SCHEMA "my.schema""#).await;
    for table in tables {
        bed.both(&format!(
            r#"CREATE TABLE {table} ("Ünï Cødé" int PRIMARY KEY, "select" text, "a.b" int,
             "UPPER" int, "upper" int, "wi""th" int, "$1" int)"#
        ))
        .await;
    }
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    for (number, table) in tables.iter().enumerate() {
        publisher
            .run(&format!(
                r#"INSERT INTO {table} SELECT {number} * 10 + i, 'x', i, 1, 2, 3, 4
                   FROM generate_series(1, 5) i;
                   UPDATE {table} SET "UPPER" = {number}, "upper" = -1 WHERE "a.b" < 4;
                   UPDATE {table} SET "Ünï Cødé" = "Ünï Cødé" + 1000 WHERE "a.b" = 2;
                   DELETE FROM {table} WHERE "a.b" = 3"#
            ))
            .await;
    }
    pipeline.finish_equal(&bed).await;
}

/// Escaped, schema and table together have 880 characters; a registry may keep fewer of a subject.
#[tokio::test]
async fn names_of_63_characters_that_all_need_escaping() {
    let bed = Bed::new().await.bare();
    let (dots, dashes, dollars) = (".".repeat(63), "-".repeat(63), "$".repeat(63));
    let twin = format!("{}.", &dashes[1..]);
    bed.both(&format!("CREATE SCHEMA \"{dots}\"")).await;
    for table in [&dashes, &twin] {
        bed.both(&format!(
            "CREATE TABLE \"{dots}\".\"{table}\" (\"{dollars}\" int PRIMARY KEY, v text)"
        ))
        .await;
    }
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    for table in [&dashes, &twin] {
        let table = format!("\"{dots}\".\"{table}\"");
        let insert = format!("INSERT INTO {table} VALUES (1, 'a'), (2, 'b')");
        publisher.run(&insert).await;
        publisher.run(&format!("UPDATE {table} SET v = 'c'")).await;
    }
    pipeline.finish_equal(&bed).await;
    let removed = pipeline.succeed(&["teardown"]).await.stdout;
    assert_eq!(removed.matches("removed subject").count(), 3, "{removed}");
}
