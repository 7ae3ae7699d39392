//! What the YAML parser would accept, or take minutes to refuse.

use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Visitor};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;

/// A description needs four levels. The parser's time for each token grows with the depth of the brackets around it.
pub(super) const DEPTH_MAX: usize = 64;

/// The line in which brackets are nested too deeply. A bracket in quotes or in a comment closes none outside of them.
pub(super) fn too_deep(text: &str) -> Option<usize> {
    let (mut depth, mut floor, mut line) = (0_usize, 0, 1);
    let (mut closer, mut before, mut is_escaped) = (None, '\n', false);
    for sign in text.chars() {
        line += usize::from(sign == '\n');
        let starts_token = before.is_whitespace() || "[{,:'".contains(before);
        match (sign, closer) {
            ('[' | '{', _) => depth += 1,
            (']' | '}', _) => depth = depth.saturating_sub(1).max(floor),
            ('"' | '\'', None) if starts_token => (closer, floor) = (Some(sign), depth),
            ('#', None) if starts_token => (closer, floor) = (Some('\n'), depth),
            (_, Some(end)) if sign == end && !is_escaped => (closer, floor) = (None, 0),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Some(line);
        }
        is_escaped = closer == Some('"') && sign == '\\' && !is_escaped;
        before = sign;
    }
    None
}

/// Reads a map, and refuses keys that are equal apart from their case.
pub(super) fn unique_keys<'de, D: Deserializer<'de>, V: Deserialize<'de>>(
    input: D,
) -> Result<BTreeMap<String, V>, D::Error> {
    input.deserialize_map(UniqueKeys(PhantomData))
}

struct UniqueKeys<V>(PhantomData<V>);

impl<'de, V: Deserialize<'de>> Visitor<'de> for UniqueKeys<V> {
    type Value = BTreeMap<String, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let (mut map, mut seen) = (BTreeMap::new(), BTreeSet::new());
        while let Some((key, value)) = entries.next_entry::<String, V>()? {
            if !seen.insert(key.to_uppercase()) {
                return Err(A::Error::custom(format!("{key} is set twice")));
            }
            map.insert(key, value);
        }
        Ok(map)
    }
}
