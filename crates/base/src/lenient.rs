//! Reads JSON that a newer version may have written. After a rollback, and during a rolling upgrade, specs and files
//! contain fields that this version does not know.

use std::cell::RefCell;

use serde::{
    Deserializer,
    de::{
        DeserializeOwned, Error as _, IntoDeserializer, Visitor,
        value::{MapDeserializer, SeqDeserializer},
    },
    forward_to_deserialize_any,
};
use serde_json::Value;

/// A key that a struct does not have.
#[derive(Clone, Debug)]
pub struct UnknownKey {
    /// The key.
    pub key: String,
    /// The keys that the struct has.
    pub known: &'static [&'static str],
}

/// Deserialises a value, and ignores the fields that `T` does not have.
///
/// # Errors
/// A field that `T` has is missing or invalid.
pub fn read<T: DeserializeOwned>(value: &Value) -> Result<T, serde_json::Error> {
    // Only the usual deserialiser supports maps with numbers as keys.
    T::deserialize(value).or_else(|_strict| {
        T::deserialize(LenientDeserializer { value, unknown: &RefCell::default(), hides_null: false })
    })
}

/// Deserialises a value, but hides keys that the target struct does not have.
#[derive(Clone, Copy, Debug)]
pub struct LenientDeserializer<'v, 'n> {
    /// The value.
    pub value: &'v Value,
    /// Receives the hidden keys.
    pub unknown: &'n RefCell<Vec<UnknownKey>>,
    /// Whether keys with the value null are hidden, too.
    pub hides_null: bool,
}

impl LenientDeserializer<'_, '_> {
    fn shows(&self, value: &Value) -> bool {
        !self.hides_null || !value.is_null()
    }
}

impl<'de> Deserializer<'de> for LenientDeserializer<'de, '_> {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        self.value.deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        let Value::Object(map) = self.value else {
            return Err(Self::Error::custom(format!("{name} is an object, not {}", self.value)));
        };
        let is_known = |key: &str| fields.contains(&key);
        let unknown = map.keys().filter(|key| !is_known(key));
        self.unknown.borrow_mut().extend(unknown.map(|key| UnknownKey { key: key.clone(), known: fields }));
        let entries = map.iter().filter(|(key, value)| is_known(key) && self.shows(value));
        let entries = entries.map(|(key, value)| (key.as_str(), LenientDeserializer { value, ..self }));
        MapDeserializer::new(entries).deserialize_any(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        match self.value {
            Value::Array(items) => {
                let items = items.iter().map(|value| LenientDeserializer { value, ..self });
                SeqDeserializer::new(items).deserialize_any(visitor)
            }
            other => other.deserialize_seq(visitor),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        let Value::Object(map) = self.value else { return self.value.deserialize_map(visitor) };
        let entries = map.iter().filter(|(_, value)| self.shows(value));
        let entries = entries.map(|(key, value)| (key.as_str(), LenientDeserializer { value, ..self }));
        MapDeserializer::new(entries).deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        self.value.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct tuple
        tuple_struct identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, serde_json::Error> for LenientDeserializer<'de, '_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
