//! The field that each type and value gives. Expected values are those of Debezium 3.6.1, unless
//! the guide lists a difference.

use super::*;

#[test]
#[allow(clippy::too_many_lines, reason = "one table")]
fn values_become_those_of_debezium() {
    let fixed = numeric_modifier(10, 2);
    let cases = [
        ("bool", -1, "t", json!(true)),
        ("int2", -1, "-32768", json!(-32768)),
        ("int8", -1, "-9223372036854775808", json!(i64::MIN)),
        ("oid", -1, "4294967295", json!(u32::MAX)),
        ("float4", -1, "1.1", json!(1.1)),
        ("float8", -1, "1e+20", json!(1e20)),
        ("float8", -1, "-Infinity", json!("-Infinity")),
        (
            "text",
            -1,
            "\"\\\t\n\x01\x0bü\\N",
            json!("\"\\\t\n\x01\x0bü\\N"),
        ),
        ("text", -1, NULL, json!(null)),
        ("name", -1, "a", json!("a")),
        ("bytea", -1, "\\x00ff5c", json!("AP9c")),
        ("bit", 1, "1", json!(true)),
        ("bit", 12, "100000000011", json!("Awg=")),
        ("varbit", -1, "0000000110000000", json!("gAE=")),
        ("numeric", fixed, "-1.29", json!("/38=")),
        ("numeric", numeric_modifier(5, -2), "12300", json!("ew==")),
        ("numeric", numeric_modifier(2, 4), "0.0012", json!("DA==")),
        ("numeric", -1, "1.50", json!({"scale": 1, "value": "Dw=="})),
        ("numeric", -1, "1000", json!({"scale": 0, "value": "A+g="})),
        (
            "numeric",
            numeric_modifier(60, 0),
            &"9".repeat(60),
            json!("AJ9PJyYXmiJFAddiQiyUZZDZD/////////8="),
        ),
        ("money", -1, "-$1,234,567.89", json!("+KQy6w==")),
        ("date", -1, "2024-02-29", json!(19_782)),
        ("date", -1, "0044-03-15 BC", json!(-735_160)),
        ("time", -1, "24:00:00", json!(86_400_000_000_i64)),
        ("time", 3, "01:02:03.45", json!(3_723_450)),
        ("timetz", -1, "01:02:03.45+05:30", json!("19:32:03.45Z")),
        ("timetz", -1, "24:00:00+00", json!("24:00:00Z")),
        ("timestamp", -1, "1969-12-31 23:59:59.999999", json!(-1)),
        ("timestamp", 3, "infinity", json!(9_223_372_036_825_200_i64)),
        (
            "timestamptz",
            -1,
            "0044-03-15 00:00:00+00 BC",
            json!("-0043-03-15T00:00:00.000000Z"),
        ),
        (
            "timestamptz",
            0,
            "12345-06-07 01:00:00+00",
            json!("+12345-06-07T01:00:00Z"),
        ),
        (
            "timestamptz",
            2,
            "2024-02-29 01:02:03.4+00",
            json!("2024-02-29T01:02:03.40Z"),
        ),
        (
            "interval",
            -1,
            "1 year 2 mons 3 days 04:05:06.5",
            json!(37_091_106_500_000_i64),
        ),
        (
            "interval",
            -1,
            "-1 days +02:00:00",
            json!(-79_200_000_000_i64),
        ),
        ("interval", -1, "-00:00:01.25", json!(-1_250_000)),
        (
            "point",
            -1,
            "(1.5,-2)",
            json!({"x": 1.5, "y": -2.0, "wkb": "AQEAAAAAAAAAAAD4PwAAAAAAAADA", "srid": null}),
        ),
        (
            "public.hstore",
            -1,
            r#""a"=>NULL, "k\""=>"1""#,
            json!(r#"{"a":null,"k\"":"1"}"#),
        ),
        ("public.vector", -1, "[1,-2.5]", json!([1.0, -2.5])),
        (
            "public.geometry",
            -1,
            "0107000020E610000000000000",
            json!({"wkb": "AQcAACDmEAAAAAAAAA==", "srid": 4326}),
        ),
        ("_int4", -1, "[0:1]={1,NULL}", json!([1, null])),
        (
            "_text",
            -1,
            r#"{a,"","NULL","\"\\,"}"#,
            json!(["a", "", "NULL", "\"\\,"]),
        ),
        ("_bytea", -1, r#"{"\\x22"}"#, json!(["Ig=="])),
        ("_numeric", fixed, "{1.50}", json!(["AJY="])),
        ("_time", -1, "{01:02:03.456789}", json!([3_723_456_789_i64])),
        ("_bool", -1, "{}", json!([])),
        (
            "_int2",
            -1,
            &format!("{{{}}}", ["1"; 200].join(",")),
            json!(vec![1; 200]),
        ),
    ];
    for (type_name, modifier, text, expected) in cases {
        let converted = TableCase::of_type(type_name, modifier).convert(text);
        assert_eq!(converted, Ok(expected), "{type_name} {text}");
    }
}

#[test]
fn decimals_can_be_doubles_or_strings() {
    for (type_name, text, double, string) in [
        ("numeric", "1.50", json!(1.5), "1.50"),
        ("numeric", "NaN", json!("NaN"), "NAN"),
        (
            "numeric",
            "-Infinity",
            json!("-Infinity"),
            "NEGATIVE_INFINITY",
        ),
        ("money", "-$1,234.50", json!(-1234.5), "-1234.50"),
    ] {
        for (mode, expected) in [
            (DecimalMode::Double, double),
            (DecimalMode::String, json!(string)),
        ] {
            let case = TableCase::of_type(type_name, -1).with_settings(|s| s.decimals = mode);
            assert_eq!(case.convert(text), Ok(expected));
        }
    }
    let case =
        TableCase::of_type("numeric", -1).with_settings(|s| s.decimals = DecimalMode::Double);
    assert_refused(case.convert(&"9".repeat(400)), "export.text_columns");
}

#[test]
fn a_value_that_does_not_fit_is_refused_and_the_named_setting_exports_it() {
    for (type_name, modifier, text) in [
        ("numeric", -1, "-Infinity"),
        ("numeric", numeric_modifier(10, 2), "1.234"),
        ("_numeric", -1, "{7654,NaN}"),
        ("date", -1, "-infinity"),
        ("timestamp", -1, "294276-12-31 23:59:59"),
        ("timestamp", 3, "2024-01-01 00:00:00.000001"),
        ("interval", -1, "178000000 years"),
        ("interval", -1, "-infinity"),
        ("_int4", -1, "{{7654},{2}}"),
        ("_int4", -1, "[0:0][0:0]={{7654}}"),
        ("_tsvector", -1, "{'a',NULL}"),
    ] {
        let case = TableCase::of_type(type_name, modifier);
        let error = assert_refused(case.convert(text), "export.text_columns");
        assert!(
            error.contains("column \"v\"") && !error.contains(text),
            "{error}"
        );
        let case = case.with_settings(|s| s.text_columns = parse_patterns(&["public.t.v"]));
        assert_eq!(case.convert(text), Ok(json!(text)));
    }
}

#[test]
fn text_columns_have_the_text_form_of_postgresql() {
    for (type_name, texts) in [
        ("bool", ["t", "f"].as_slice()),
        ("int8", &["-5"]),
        ("bytea", &["\\x00ff", "\\x"]),
        ("float4", &["1.1", "100000", "1e+06", "-0", "NaN"]),
        (
            "float8",
            &[
                "0.0001",
                "1.5e-05",
                "100000000000000",
                "1e+15",
                "1e+300",
                "-Infinity",
            ],
        ),
    ] {
        let case = TableCase::of_type(type_name, -1)
            .with_settings(|s| s.text_columns = parse_patterns(&["*.*.v"]));
        for text in texts {
            assert_eq!(case.convert(text), Ok(json!(text)));
        }
    }
}

#[test]
fn an_unknown_type_is_refused_unless_a_setting_says_otherwise() {
    let with_mode = |type_name, mode| {
        TableCase::of_type(type_name, -1).with_settings(|s| s.unknown_types = mode)
    };
    assert_refused(
        TableCase::of_type("pg_lsn", -1).build(),
        "export.unknown_types",
    );
    assert_eq!(
        with_mode("pg_lsn", UnknownTypeMode::Text).convert("1/1"),
        Ok(json!("1/1"))
    );
    assert_eq!(
        with_mode("pg_lsn", UnknownTypeMode::Bytes).convert("1/1"),
        Ok(json!("MS8x"))
    );
    let boxes = with_mode("_box", UnknownTypeMode::Bytes).convert("{(1,1),(0,0);(2,2),(0,0)}");
    assert_eq!(boxes.unwrap().as_array().unwrap().len(), 2);
    let omitted = with_mode("pg_lsn", UnknownTypeMode::Omit);
    assert!(
        !omitted
            .build()
            .unwrap()
            .value_schema()
            .unwrap()
            .contains("\"v\"")
    );
    let in_key = omitted.with_settings(|s| s.key_columns = parse_patterns(&["public.t.v"]));
    assert_refused(in_key.build(), "export.text_columns");
}

#[test]
fn defaults_reach_the_schema_and_never_replace_a_null() {
    for (type_name, modifier, expression, expected) in [
        ("int4", -1, "nextval('public.s'::regclass)", json!(0)),
        ("int2", -1, "'-3'::integer", json!(-3)),
        ("int4", -1, "(1 + 2)", json!(null)),
        ("text", -1, "'it''s'::text", json!("it's")),
        ("varchar", 9, "NULL::character varying", json!(null)),
        ("float8", -1, "'NaN'::double precision", json!(null)),
        (
            "numeric",
            numeric_modifier(10, 2),
            "'-200'::integer",
            json!("±à"),
        ),
        ("numeric", -1, "1.5", json!(null)),
        (
            "timestamptz",
            -1,
            "CURRENT_TIMESTAMP",
            json!("1970-01-01T00:00:00.000000Z"),
        ),
    ] {
        let case = TableCase::of_type(type_name, modifier).with_fact("default", json!(expression));
        let schema: Json =
            serde_json::from_str(case.build().unwrap().value_schema().unwrap()).unwrap();
        assert_eq!(
            schema["fields"][0]["type"][1]["fields"][1]["default"], expected,
            "{expression}"
        );
        assert_eq!(case.convert(NULL), Ok(json!(null)));
    }
}

#[test]
fn facts_of_another_type_are_ignored() {
    let domain = json!({
        "name": "pg_catalog.numeric", "domain": "public.d", "modifier": numeric_modifier(8, 3),
    });
    let current = TableCase::of_type("numeric", -1).with_fact("type", domain.clone());
    assert_eq!(current.convert("1.500"), Ok(json!("Bdw=")));
    let altered = TableCase::of_type("timestamp", -1).with_fact("type", domain.clone());
    assert_eq!(altered.convert("1970-01-01 00:00:01"), Ok(json!(1_000_000)));
    let former_enum = TableCase::of_type("public.mood", -1).with_fact("type", domain);
    assert_eq!(former_enum.convert("ok"), Ok(json!("ok")));
}

/// A registry identifies a schema by its text, and the id is part of the key that Kafka hashes.
#[test]
fn the_key_schema_has_the_text_that_the_java_converter_registers() {
    let serial = TableCase::new().with_fact("default", json!("nextval('public.s'::regclass)"));
    let expected = concat!(
        r#"{"type":"record","name":"Key","namespace":"p.public.t","fields":[{"name":"id","type":"#,
        r#"{"type":"int","connect.default":0},"default":0}],"connect.name":"p.public.t.Key"}"#,
    );
    assert_eq!(serial.build().unwrap().key_schema(), Some(expected));
}

#[test]
fn avro_names_are_made_legal_and_must_stay_distinct() {
    let mut case = TableCase::new().with_column("2nd größe", "text", -1);
    (case.table.schema, case.table.name) = ("a-b".into(), "1 😀".into());
    let encoder = case.build().unwrap();
    assert_eq!(
        (encoder.topic(), encoder.avro_name()),
        ("p.a-b.1___", "p.a_b._1___")
    );
    assert!(encoder.value_schema().unwrap().contains("\"_2nd_gr__e\""));
    let clash = TableCase::new()
        .with_column("a b", "text", -1)
        .with_column("a_b", "text", -1);
    assert_refused(clash.build(), "export.exclude_columns");
    assert!(
        clash
            .with_settings(|s| s.format = EventFormat::Json)
            .build()
            .is_ok()
    );
    let long = TableCase::new().with_settings(|s| s.topic_prefix = "p".repeat(241));
    assert_refused(long.build(), "export.topic_prefix");
}
