//! What a test asks the Schema Registry itself.

/// Sets the compatibility that the registry asks of a subject's next schemas.
pub async fn set_compatibility(registry_url: &str, subject: &str, level: &str) {
    let request = reqwest::Client::new()
        .put(format!("{registry_url}/config/{subject}"))
        .header("content-type", "application/vnd.schemaregistry.v1+json")
        .body(format!(r#"{{"compatibility": "{level}"}}"#));
    let answer = request.send().await.unwrap();
    assert!(answer.status().is_success(), "{answer:?}");
}

/// The subjects that start with `prefix`, including soft-deleted ones.
pub async fn list_subjects(registry_url: &str, prefix: &str) -> Vec<String> {
    let url = format!("{registry_url}/subjects?subjectPrefix={prefix}&deleted=true");
    let body = reqwest::get(url).await.unwrap().bytes().await.unwrap();
    let mut subjects: Vec<String> = serde_json::from_slice(&body).unwrap();
    subjects.retain(|subject| subject.starts_with(prefix));
    subjects
}
