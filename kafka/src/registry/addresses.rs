//! Tries the addresses of a registry in turn, and chooses among their errors.

use super::config::RegistryConfig;

/// The outcome of a failed request, from the least to the most conclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Says {
    /// This address does not have the schema or subject. An unreachable address may have it.
    Unknown,
    /// The registry did not respond, or had an internal error.
    Nothing,
    /// The registry refused the request.
    Refused,
}

/// The clients of a registry, one for each of its addresses.
#[derive(Clone, Debug)]
pub(super) struct Addresses<C> {
    first: C,
    others: Vec<C>,
}

impl<C> Addresses<C> {
    /// Those of a configuration, each made by `client`; none if it has no address.
    pub(super) fn of<E>(
        config: &RegistryConfig,
        client: impl Fn(&str) -> Result<C, E>,
    ) -> Result<Option<Self>, E> {
        let mut clients = config
            .urls
            .iter()
            .map(|url| client(url.trim_end_matches('/')));
        let Some(first) = clients.next() else {
            return Ok(None);
        };
        let (first, others) = (first?, clients.collect::<Result<_, E>>()?);
        Ok(Some(Self { first, others }))
    }

    /// Asks one after the other until one answers. Where none does, the error that `says` most is
    /// returned, of several the first.
    pub(super) async fn ask<'a, T, E, F: Future<Output = Result<T, E>>>(
        &'a self,
        request: impl Fn(&'a C) -> F,
        says: impl Fn(&E) -> Says,
    ) -> Result<T, E> {
        let mut most = match request(&self.first).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        for client in &self.others {
            match request(client).await {
                Ok(answer) => return Ok(answer),
                Err(error) if says(&error) > says(&most) => most = error,
                Err(_) => {}
            }
        }
        Err(most)
    }
}
