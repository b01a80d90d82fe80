//! Runs the manual's example of the directory store, which asserts each result that it prints.

#[path = "../../../examples/prepared_store.rs"]
mod prepared_store;

#[test]
fn the_example_of_the_store_passes_its_checks() {
    prepared_store::main().unwrap();
}
