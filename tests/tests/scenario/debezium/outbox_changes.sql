-- Changes to the tables of outbox.sql. Each line is one transaction.
INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', n, 'made', jsonb_build_object('n', n) FROM generate_series(1, 9) n;
INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('Gone', 'ü "1"', '{"a": "ü"}'); DELETE FROM outbox WHERE aggregatetype = 'Gone';
INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('rich', '1', 'a "b"', '{"s": "x", "l": 3000000000, "d": 1.5, "b": true, "n": null, "e": [], "a": [1, 2], "o": {"p": {"q": 1}}, "os": [{"x": 1}, {"x": 2}]}');
INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('plain', '1', 't', '"text"'), ('plain', '1', 't', '{"a": [1, "x"]}');
INSERT INTO outbox (aggregatetype, aggregateid, type) VALUES ('empty', '1', 't');
UPDATE outbox SET type = 'changed' WHERE aggregateid = '2';
DELETE FROM outbox;
INSERT INTO tenant_a VALUES (1, 'a'), (2, 'a'); INSERT INTO tenant_b VALUES (1, 'b'), (3, 'b');
UPDATE tenant_a SET id = 5 WHERE id = 1; UPDATE tenant_b SET note = NULL; DELETE FROM tenant_b WHERE id = 1;
INSERT INTO people VALUES (2, 'Zoë € Example', 'abc', 'ü😀@example.org', '+49 30 123', 'ab', '2', '\x01'), (3, NULL, NULL, NULL, NULL, NULL, '3', NULL);
UPDATE people SET email = repeat('long', 20000) WHERE id = 1; DELETE FROM people WHERE id = 2;
SELECT pg_logical_emit_message(true, 'app', '{"id": "m1", "aggregatetype": "sent", "aggregateid": "k", "type": "t", "payload": {"a": 1, "b": {"c": "d"}}}'); INSERT INTO tenant_a VALUES (9, 'z');
SELECT pg_logical_emit_message(true, 'app', '{"id": "m2", "aggregatetype": "text", "aggregateid": "k", "type": "t", "payload": "{\"a\": 2}"}'), pg_logical_emit_message(true, 'other', 'x');
INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('end', '1', 't', '{"a": 1}');
