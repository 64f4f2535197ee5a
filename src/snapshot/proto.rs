//! The parts of protobuf that etcd's files need: reads numbers and bytes of a message, and writes messages.

/// Why bytes are not a valid message.
pub(crate) type Malformed = &'static str;

/// The longest varint in bytes.
pub(crate) const VARINT_MAX: usize = 10;

/// Adds one byte to a varint. Returns true after its last byte.
pub(crate) fn varint_step(value: &mut u64, position: usize, byte: u8) -> Result<bool, Malformed> {
    // The tenth byte has room for one bit.
    if position >= VARINT_MAX || (position == VARINT_MAX - 1 && byte > 1) {
        return Err("a number does not fit in 64 bits");
    }
    *value |= u64::from(byte & 0x7f) << (7 * position);
    Ok(byte & 0x80 == 0)
}

/// Reads the number fields 1..=N of a message and skips other fields. If `complete` is false, `bytes` is only the
/// beginning of a message and is read as far as it goes.
pub(crate) fn numbers<const N: usize>(bytes: &[u8], complete: bool) -> Result<[Option<u64>; N], Malformed> {
    let mut found = [None; N];
    let mut rest = bytes;
    while !rest.is_empty() {
        match field(rest)? {
            Some((Field::Number(number, value), after)) => {
                let place = number.checked_sub(1).and_then(|place| usize::try_from(place).ok());
                if let Some(place) = place.and_then(|place| found.get_mut(place)) {
                    *place = Some(value);
                }
                rest = after;
            }
            Some((Field::Bytes(..) | Field::Other, after)) => rest = after,
            None if complete => return Err("a field is longer than its message"),
            None => break,
        }
    }
    Ok(found)
}

/// Reads a field of bytes. An empty one may be missing in the message.
pub(crate) fn bytes(message: &[u8], number: u64) -> Result<&[u8], Malformed> {
    let mut rest = message;
    while !rest.is_empty() {
        let (found, after) = field(rest)?.ok_or("a field is longer than its message")?;
        match found {
            Field::Bytes(at, value) if at == number => return Ok(value),
            _ => rest = after,
        }
    }
    Ok(&[])
}

/// Reads a field of bytes as far as the beginning of a message has it; empty if it is not there.
pub(crate) fn beginning(head: &[u8], number: u64) -> &[u8] {
    let mut rest = head;
    while let Ok(Some((found, after))) = field(rest) {
        match found {
            Field::Bytes(at, value) if at == number => return value,
            _ => rest = after,
        }
    }
    let cut = varint(rest).ok().flatten().filter(|(key, _)| *key == (number << 3 | 2));
    cut.and_then(|(_, after)| varint(after).ok()?).map_or(&[], |(_length, value)| value)
}

#[derive(Debug, Default)]
pub(crate) struct Message(pub(crate) Vec<u8>);

impl Message {
    /// Adds a number, even a zero: raft's messages contain them.
    pub(crate) fn number(mut self, field: u64, value: u64) -> Self {
        self.varint(field << 3);
        self.varint(value);
        self
    }

    /// Adds a number unless it is zero: the messages of the keyspace omit zeros.
    pub(crate) fn some(self, field: u64, value: u64) -> Self {
        if value == 0 { self } else { self.number(field, value) }
    }

    /// Adds bytes, a string or a message.
    pub(crate) fn bytes(mut self, field: u64, value: &[u8]) -> Self {
        self.varint(field << 3 | 2);
        self.varint(value.len() as u64);
        self.0.extend(value);
        self
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
    }
}

enum Field<'a> {
    /// A field number with its value.
    Number(u64, u64),
    /// A field number with bytes, a string or a message.
    Bytes(u64, &'a [u8]),
    /// Any other type.
    Other,
}

/// One field and what follows it; `None` if the bytes end inside it.
fn field(bytes: &[u8]) -> Result<Option<(Field<'_>, &[u8])>, Malformed> {
    let Some((key, after)) = varint(bytes)? else {
        return Ok(None);
    };
    let (length, after) = match key & 7 {
        0 => return Ok(varint(after)?.map(|(value, after)| (Field::Number(key >> 3, value), after))),
        1 => (8, after),
        2 => match varint(after)? {
            Some(found) => found,
            None => return Ok(None),
        },
        5 => (4, after),
        _ => return Err("a field has an unknown type"),
    };
    let parts = usize::try_from(length).ok().and_then(|length| after.split_at_checked(length));
    Ok(parts.map(|(value, rest)| {
        let found = if key & 7 == 2 { Field::Bytes(key >> 3, value) } else { Field::Other };
        (found, rest)
    }))
}

/// A varint and what follows it; `None` if the bytes end inside it.
fn varint(bytes: &[u8]) -> Result<Option<(u64, &[u8])>, Malformed> {
    let mut value = 0;
    for (position, byte) in bytes.iter().enumerate() {
        if varint_step(&mut value, position, *byte)? {
            return Ok(bytes.get(position + 1..).map(|rest| (value, rest)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_found_between_other_fields() {
        // 1: 5, 9: 3 bytes, 2: 300, 4: fixed32, 3: the largest number.
        let mut bytes = vec![0x08, 5, 0x4a, 3, 1, 2, 3, 0x10, 0xac, 0x02, 0x25, 0, 0, 0, 0, 0x18];
        bytes.extend([0xff; 9]);
        bytes.push(1);
        assert_eq!(numbers::<3>(&bytes, true), Ok([Some(5), Some(300), Some(u64::MAX)]));
        assert_eq!(numbers::<1>(&bytes, true), Ok([Some(5)]));
        for length in 0..bytes.len() {
            let head = numbers::<3>(&bytes[..length], false).unwrap();
            assert!(head[0].is_none_or(|one| one == 5));
            assert!(head[2].is_none());
        }
        assert!(numbers::<3>(&bytes[..5], true).is_err());
        assert!(
            numbers::<1>(&[0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2], true).is_err()
        );
        assert!(numbers::<1>(&[0x0b], true).is_err(), "groups are unknown");
        let written = Message::default().number(1, 5).bytes(9, &[1, 2, 3]).some(7, 0).number(2, 300);
        assert_eq!(written.0, bytes[..10]);
        assert_eq!(super::bytes(&bytes, 9), Ok([1, 2, 3].as_slice()));
        assert_eq!(super::bytes(&bytes, 8), Ok([].as_slice()));
        assert!(super::bytes(&bytes[..6], 8).is_err());
    }
}
