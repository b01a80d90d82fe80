//! Any bytes are refused, or decode to an envelope that survives encoding and decoding unchanged.

#![no_main]

use walbraid_schemas::envelope::{decode_with_lanes, encode_with_lanes};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Ok(decoded) = decode_with_lanes(&data.to_vec().into()) {
        let mut again = Vec::new();
        assert_eq!(
            encode_with_lanes(&decoded.0, decoded.1.as_ref(), &mut again),
            Ok(())
        );
        assert_eq!(decode_with_lanes(&again.into()), Ok(decoded));
    }
});
