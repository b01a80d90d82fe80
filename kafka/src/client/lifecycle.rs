//! Avoids librdkafka's idle waits when a client starts and ends. They add up to seconds between
//! `setup` and the first copied row.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::native::Handle;

const PROMPTS: u32 = 4;
const PROMPT_TIMEOUT: Duration = Duration::from_millis(100);

/// A client that is destroyed on a blocking thread, because that can take 100 ms or more.
pub struct Client<T: Handle>(Option<Arc<T>>);

impl<T: Handle> From<Arc<T>> for Client<T> {
    fn from(client: Arc<T>) -> Self {
        Self(Some(client))
    }
}

impl<T: Handle> Deref for Client<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        self.0.as_ref().expect("only drop takes the client")
    }
}

impl<T: Handle> Drop for Client<T> {
    fn drop(&mut self) {
        if let Some(client) = self.0.take() {
            in_background(move || close(client));
        }
    }
}

/// Drops a reference to a client. The last reference blocks until the client is closed.
pub fn close(client: Arc<impl Handle>) {
    if let Some(client) = Arc::into_inner(client) {
        client.shut_down();
    }
}

/// Makes a new idempotent producer request its id early. librdkafka does so only after 500 ms, or
/// on a metadata response that follows the bootstrap connection.
pub fn prompt_producer_id(producer: &Arc<impl Handle>, topic: &str) {
    let (producer, topic) = (Arc::downgrade(producer), topic.to_owned());
    in_background(move || {
        for producer in (0..PROMPTS).map_while(|_| producer.upgrade()) {
            // The producer's own requests report any error.
            let _ = producer
                .handle()
                .fetch_metadata(Some(&topic), PROMPT_TIMEOUT);
        }
    });
}

/// The runtime awaits the work at shutdown. Without a runtime, the closure is only dropped.
fn in_background(work: impl FnOnce() + Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn_blocking(work);
    }
}
