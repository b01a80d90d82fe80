//! The value settings, masks, routes, messages and the outbox, beside Debezium's own.

mod long {
    use crate::debezium::long::{ALL_TYPES, Workload, compare_workload};

    type Settings<'a> = &'a [(&'a str, &'a str)];

    const OUTBOX: Workload = (
        include_str!("outbox.sql"),
        include_str!("outbox_changes.sql"),
        25,
    );
    const NO_SCHEMAS: Settings<'_> = &[
        ("key.converter.schemas.enable", "false"),
        ("value.converter.schemas.enable", "false"),
        ("key.converter.replace.null.with.default", "false"),
        ("value.converter.replace.null.with.default", "false"),
    ];

    /// `omitted` has the columns with values that the mode cannot hold, or Debezium alters.
    async fn compare_values(format: &str, modes: [&str; 3], omitted: &[&str], more: Settings<'_>) {
        let mut columns = Vec::from_iter(omitted.iter().map(|name| format!("*.*.{name}")));
        // Debezium has no placeholder for these, and writes null.
        columns.push("*.toasted.c_byteas".to_owned());
        columns.extend(
            modes[2]
                .starts_with("base64")
                .then(|| "*.toasted.c_bytea".to_owned()),
        );
        let their_columns = columns.join(",").replace('.', r"\.").replace('*', ".*");
        let theirs = [
            ("time.precision.mode", modes[0]),
            ("interval.handling.mode", modes[1]),
            ("binary.handling.mode", modes[2]),
            ("column.exclude.list", &their_columns),
            ("include.unknown.datatypes", "true"),
            ("unavailable.value.placeholder", "(größer)"),
        ];
        let theirs = [&theirs, more].concat();
        compare_workload(ALL_TYPES, format, &theirs).await;
    }

    #[tokio::test]
    async fn connect_times_interval_strings_and_hex() {
        compare_values("avro", ["connect", "string", "hex"], &["c_dates"], &[]).await;
    }

    #[tokio::test]
    async fn iso_times_and_base64_without_schemas() {
        let omitted = [
            "c_timestamp_far",
            "c_timestamp_3",
            "c_time_6",
            "c_time_0",
            "c_dates",
        ];
        compare_values(
            "json",
            ["isostring", "string", "base64"],
            &omitted,
            NO_SCHEMAS,
        )
        .await;
    }

    #[tokio::test]
    async fn nanoseconds_and_url_safe_base64() {
        let omitted = ["c_timestamp", "c_timestamp_far", "c_timestamp_3"];
        let modes = ["nanoseconds", "numeric", "base64-url-safe"];
        // In this mode, Debezium fails at a DELETE in a table with a NOT NULL timestamp.
        let theirs = [("table.exclude.list", "public.requireds")];
        compare_values("avro", modes, &omitted, &theirs).await;
    }

    #[tokio::test]
    async fn both_modes_with_microseconds() {
        for times in ["microseconds", "adaptive_time_microseconds"] {
            compare_values("json", [times, "numeric", "bytes"], &[], &[]).await;
        }
    }

    /// With the outbox router, the table router and masks on both sides.
    async fn compare_transformed(format: &str, theirs: Settings<'_>) {
        let their_base = [
            ("transforms", "outbox,share"),
            (
                "transforms.outbox.type",
                "io.debezium.transforms.outbox.EventRouter",
            ),
            ("transforms.outbox.predicate", "outbox"),
            (
                "transforms.outbox.route.topic.replacement",
                "PREFIX.outbox.${routedByValue}",
            ),
            (
                "transforms.outbox.table.fields.additional.placement",
                "type:header:eventType",
            ),
            (
                "transforms.share.type",
                "io.debezium.transforms.ByLogicalTableRouter",
            ),
            ("transforms.share.topic.regex", r".*\.tenant_."),
            ("transforms.share.topic.replacement", "PREFIX.tenants"),
            ("predicates", "outbox"),
            (
                "predicates.outbox.type",
                "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
            ),
            ("predicates.outbox.pattern", r".*\.public\.outbox"),
            ("message.prefix.include.list", "ap."),
            (
                "column.truncate.to.5.chars",
                r"public\.people\.(name|short|photo)",
            ),
            ("column.mask.with.4.chars", r"public\.people\.(card|pin)"),
        ];
        let theirs = [&their_base, theirs].concat();
        compare_workload(OUTBOX, format, &theirs).await;
    }

    const HASHED: &str = r"public\.people\.(email|phone)";
    const HASH_V2: (&str, &str) = ("column.mask.hash.v2.SHA-256.with.salt.pepper", HASHED);
    const EXPAND: (&str, &str) = ("transforms.outbox.table.expand.json.payload", "true");

    #[tokio::test]
    async fn outbox_routes_masks_and_message_events_in_avro() {
        compare_transformed("avro", &[HASH_V2]).await;
    }

    #[tokio::test]
    async fn expanded_payloads_and_the_first_hash_version_in_json() {
        let theirs = [
            EXPAND,
            ("column.mask.hash.SHA-256.with.salt.pepper", HASHED),
            ("binary.handling.mode", "hex"),
            ("column.exclude.list", r"public\.people\.photo"),
        ];
        compare_transformed("json", &theirs).await;
    }

    #[tokio::test]
    async fn messages_through_the_outbox_with_expanded_payloads() {
        let theirs = [
            EXPAND,
            ("column.mask.hash.v2.SHA-512.with.salt.pepper", HASHED),
            ("transforms", "decode,outbox,share"),
            (
                "transforms.decode.type",
                "io.debezium.connector.postgresql.transforms.DecodeLogicalDecodingMessageContent",
            ),
            ("transforms.decode.predicate", "message"),
            ("predicates", "outbox,message"),
            (
                "predicates.message.type",
                "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
            ),
            ("predicates.message.pattern", r".*\.message"),
            ("predicates.outbox.pattern", r".*\.(public\.outbox|message)"),
        ];
        compare_transformed("json", &[&theirs, NO_SCHEMAS].concat()).await;
        compare_transformed("avro", &theirs).await;
    }

    #[tokio::test]
    async fn other_outbox_columns_with_raw_keys_and_payloads() {
        let theirs = [
            ("transforms.outbox.table.field.event.id", "number"),
            ("transforms.outbox.table.field.event.key", "customer"),
            ("transforms.outbox.route.by.field", "kind"),
            ("transforms.outbox.table.field.event.payload", "body"),
            (
                "transforms.outbox.table.fields.additional.placement",
                "at:header,amount:header,body:header:bytes,payload:header",
            ),
            ("column.mask.hash.v2.MD5.with.salt.pepper", HASHED),
        ];
        compare_transformed("avro", &theirs).await;

        let strings = "org.apache.kafka.connect.storage.StringConverter";
        let theirs = [
            ("table.include.list", "public.outbox"),
            ("message.prefix.include.list", "none"),
            ("transforms", "outbox"),
            (
                "transforms.outbox.type",
                "io.debezium.transforms.outbox.EventRouter",
            ),
            (
                "transforms.outbox.route.topic.replacement",
                "PREFIX.outbox.${routedByValue}",
            ),
            ("key.converter", strings),
            ("value.converter", strings),
        ];
        compare_workload((OUTBOX.0, OUTBOX.1, 15), "json", &theirs).await;
    }
}
