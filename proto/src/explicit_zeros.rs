//! prost, except that maps encode their default values too.
//!
//! `Value.Scalar` has a required field, so other libraries reject an entry without it, as for a quota limit of 0. Messages that
//! are part of the state hash must keep their encoding, and cannot use this.

pub(crate) use prost::*;

pub(crate) mod encoding {
    pub(crate) use prost::encoding::*;

    pub(crate) mod btree_map {
        use std::collections::BTreeMap;

        use bytes::BufMut;
        pub(crate) use prost::encoding::btree_map::merge;
        use prost::encoding::btree_map::{encode_with_default, encoded_len_with_default};

        use crate::v1::value::Scalar;

        /// Equal to no value.
        const OMITTED: Scalar = Scalar { value: f64::NAN };

        pub(crate) fn encode<B: BufMut>(
            key: impl Fn(u32, &String, &mut B),
            key_len: impl Fn(u32, &String) -> usize,
            value: impl Fn(u32, &Scalar, &mut B),
            value_len: impl Fn(u32, &Scalar) -> usize,
            tag: u32,
            map: &BTreeMap<String, Scalar>,
            out: &mut B,
        ) {
            encode_with_default(key, key_len, value, value_len, &OMITTED, tag, map, out);
        }

        pub(crate) fn encoded_len(
            key_len: impl Fn(u32, &String) -> usize,
            value_len: impl Fn(u32, &Scalar) -> usize,
            tag: u32,
            map: &BTreeMap<String, Scalar>,
        ) -> usize {
            encoded_len_with_default(key_len, value_len, &OMITTED, tag, map)
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use crate::v1::quota::QuotaConfig;
    use crate::v1::value::Scalar;

    #[test]
    fn a_limit_of_zero_has_its_value() {
        let [zero, one] = [0.0, 1.0].map(|value| QuotaConfig {
            limits: [("gpus".into(), Scalar { value })].into(),
            ..Default::default()
        });
        assert_eq!(
            (zero.encode_to_vec().len(), zero.encoded_len()),
            (one.encoded_len(), one.encoded_len())
        );
    }
}
