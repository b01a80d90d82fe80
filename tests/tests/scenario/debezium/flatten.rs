//! The options of flattened events, and routes that keep the key, beside Debezium's own.

mod long {
    use crate::debezium::long::compare_workload;

    const TABLES: &str = "
        CREATE TABLE orders (id int PRIMARY KEY, note text, total numeric(8, 2) NOT NULL);
        CREATE TABLE tenant_a (LIKE orders INCLUDING ALL);
        CREATE TABLE tenant_b (LIKE orders INCLUDING ALL);
        ALTER TABLE tenant_a REPLICA IDENTITY FULL;
        INSERT INTO orders VALUES (1, 'old', 1), (2, NULL, 2); INSERT INTO tenant_a TABLE orders";
    const CHANGES: &str = "\
        INSERT INTO orders VALUES (3, 'a', 3), (4, 'b', 4); UPDATE orders SET total = 5 WHERE id = 3
        INSERT INTO tenant_b VALUES (7, 'c', 7); UPDATE tenant_a SET note = 'd'
        UPDATE orders SET id = 11 WHERE id = 1; UPDATE tenant_a SET id = 11 WHERE id = 1
        DELETE FROM orders WHERE id = 2; DELETE FROM tenant_a WHERE id = 2
        TRUNCATE tenant_b
        INSERT INTO orders VALUES (99, 'end', 0)";
    /// A transformation has an effect only if `transforms` lists it.
    const TRANSFORMS: &str = "transforms=flat
        transforms.flat.type=io.debezium.transforms.ExtractNewRecordState
        transforms.name.type=org.apache.kafka.connect.transforms.RegexRouter
        transforms.share.type=io.debezium.transforms.ByLogicalTableRouter";

    async fn compare(format: &str, properties: &str) {
        let words = [TRANSFORMS, properties].map(str::split_whitespace);
        let pairs = words
            .into_iter()
            .flatten()
            .map(|word| word.split_once('=').unwrap());
        compare_workload((TABLES, CHANGES, 13), format, &Vec::from_iter(pairs)).await;
    }

    #[tokio::test]
    async fn rewritten_deletes_with_added_fields_and_headers() {
        let without_tombstones = "skipped.operations=none
            transforms.flat.delete.tombstone.handling.mode=rewrite
            transforms.flat.add.fields=op,table,lsn,source.ts_ms,ts_ms,txId,snapshot,db:origin
            transforms.flat.add.headers=op,source.schema,lsn,xmin";
        let with_tombstones = "provide.transaction.metadata=true
            transforms.flat.delete.tombstone.handling.mode=rewrite-with-tombstone
            transforms.flat.add.fields=op,name,total_order,transaction.data_collection_order
            transforms.flat.add.fields.prefix=_cdc_
            transforms.flat.add.headers=table,op:kind
            transforms.flat.add.headers.prefix=";
        tokio::join!(
            compare("avro", without_tombstones),
            compare("json", with_tombstones)
        );
    }

    #[tokio::test]
    async fn other_deletes_with_routes_that_add_no_field_to_the_key() {
        let renamed = r"transforms=flat,name
            transforms.flat.delete.tombstone.handling.mode=delete-to-tombstone
            transforms.flat.add.headers=op,table
            transforms.name.regex=([^.]+)\.([^.]+)\.([^.]+)
            transforms.name.replacement=$1.$3";
        let shared = r"transforms=share,flat
            transforms.flat.delete.tombstone.handling.mode=drop
            transforms.share.topic.regex=(.*)\.tenant_.*
            transforms.share.topic.replacement=$1.tenants
            transforms.share.key.enforce.uniqueness=false";
        let bare = r"transforms=name,flat
            key.converter.schemas.enable=false value.converter.schemas.enable=false
            transforms.flat.add.fields=op transforms.flat.add.headers=op,table
            transforms.name.regex=PREFIX.public.tenant_(.*)
            transforms.name.replacement=PREFIX.tenants";
        tokio::join!(
            compare("avro", renamed),
            compare("json", shared),
            compare("json", bare)
        );
    }
}
