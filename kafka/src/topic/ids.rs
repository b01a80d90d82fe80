//! Reads topic ids. A topic that is deleted and created again has a new one.

use std::collections::HashMap;
use std::sync::Arc;

use rdkafka::error::RDKafkaErrorCode as Code;

use crate::client::{self, Handle};
use crate::error::{Error, classify};

/// The ids of those topics that exist, by name. Brokers without topic ids give all zeros.
pub async fn find_ids(
    admin: &Arc<impl Handle>,
    names: Vec<String>,
) -> Result<HashMap<String, String>, Error> {
    let (admin, mut ids) = (Arc::clone(admin), HashMap::new());
    if names.is_empty() {
        return Ok(ids);
    }
    let request = tokio::task::spawn_blocking(move || client::describe_topics(&*admin, &names));
    let response = request.await.unwrap_or(Err(Code::Unknown));
    for (name, found) in response.map_err(|code| classify(code, &code.to_string(), None))? {
        match found {
            Ok(id) => drop(ids.insert(name, id)),
            Err(Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::InvalidTopic) => {}
            Err(code) => return Err(classify(code, &code.to_string(), Some(&name))),
        }
    }
    Ok(ids)
}
