//! The macro with which the producer, the consumer and the export declare their metrics.
//!
//! The calling crate must depend on `prometheus-client`. This crate does not.

/// Declares a struct of Prometheus metrics, with `Default` and the method `register_in`.
///
/// ```text
/// metric_set! {
///     struct CopyMetrics {
///         rows: Counter => "copied_rows", "The HELP text";
///         sizes: Histogram = Histogram::new([1.0, 10.0]) => "sizes", "A metric without a default";
///         tables: AnotherMetricSet;
///     }
/// }
/// ```
#[macro_export]
macro_rules! metric_set {
    (@initial) => {
        ::std::default::Default::default()
    };
    (@initial $initial:expr) => {
        $initial
    };
    (@register $registry:ident, $set:expr) => {
        $set.register_in($registry)
    };
    (@register $registry:ident, $metric:expr, $name:literal, $help:literal) => {
        $registry.register($name, $help, $metric.clone())
    };
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $set:ident {
            $(
                $field_visibility:vis $field:ident: $kind:ty $(= $initial:expr)?
                    $(=> $name:literal, $help:literal)?;
            )+
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug)]
        $visibility struct $set {
            $($field_visibility $field: $kind,)+
        }

        impl ::std::default::Default for $set {
            fn default() -> Self {
                Self {
                    $($field: $crate::metric_set!(@initial $($initial)?),)+
                }
            }
        }

        impl $set {
            pub(crate) fn register_in(
                &self,
                registry: &mut ::prometheus_client::registry::Registry,
            ) {
                $($crate::metric_set!(@register registry, self.$field $(, $name, $help)?);)+
            }
        }
    };
}
