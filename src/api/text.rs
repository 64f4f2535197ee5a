//! Decodes text files: UTF-8 with or without a byte-order mark, or UTF-16, which `>` of PowerShell writes.

use crate::Problem;

/// Decodes the content of a file. An error contains the line and the probable encoding.
pub fn decode(bytes: &[u8]) -> Result<String, Problem> {
    if let Some(rest) = bytes.strip_prefix(b"\xef\xbb\xbf") {
        return utf8(rest);
    }
    let problem = |message: &str| Problem::new(Some(1), "", message);
    match *bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(problem("it is UTF-32: save it as UTF-8")),
        [0xff, 0xfe, ref rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, ref rest @ ..] => utf16(rest, u16::from_be_bytes),
        // Text contains no zero bytes: without a byte-order mark their position shows the byte order of UTF-16.
        [1..=0xff, 0, 1..=0xff, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=0xff, 0, 1..=0xff, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

/// Encodes a text like the file that it replaces, with a byte-order mark if that has one.
pub fn encode_like(file: &[u8], text: &str) -> Vec<u8> {
    let units = |mark: &[u8], bytes: fn(u16) -> [u8; 2]| {
        mark.iter().copied().chain(text.encode_utf16().flat_map(bytes)).collect()
    };
    match *file {
        [0xef, 0xbb, 0xbf, ..] => [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        [0xff, 0xfe, ..] => units(&[0xff, 0xfe], u16::to_le_bytes),
        [0xfe, 0xff, ..] => units(&[0xfe, 0xff], u16::to_be_bytes),
        [1..=0xff, 0, 1..=0xff, 0, ..] => units(&[], u16::to_le_bytes),
        [0, 1..=0xff, 0, 1..=0xff, ..] => units(&[], u16::to_be_bytes),
        _ => text.as_bytes().to_vec(),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, Problem> {
    let wrong = match std::str::from_utf8(bytes) {
        Ok(text) => return Ok(text.to_owned()),
        Err(wrong) => wrong.valid_up_to(),
    };
    let (before, rest) = bytes.split_at(wrong);
    let line = before.split(|byte| *byte == b'\n').count() as u64;
    let byte = rest.first().copied().unwrap_or_default();
    let message = format!(
        "it is not UTF-8: the byte 0x{byte:02x} looks like Windows-1252 or ISO 8859-1; save it as UTF-8, or \
         `iconv -f WINDOWS-1252 -t UTF-8`"
    );
    Err(Problem::new(Some(line), "", message))
}

fn utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<String, Problem> {
    let (units, rest) = bytes.as_chunks();
    let text = String::from_utf16(&units.iter().map(|pair| unit(*pair)).collect::<Vec<_>>());
    match text {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => {
            Err(Problem::new(None, "", "it begins as UTF-16 and goes on as something else: save it as UTF-8"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_however_it_was_saved() {
        let text = "a: ä\nb: 1\n";
        let units: Vec<u16> = text.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        let marked = |mark: &[u8], bytes: &[u8]| [mark, bytes].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            marked(b"\xef\xbb\xbf", text.as_bytes()),
            marked(b"\xff\xfe", &little),
            marked(b"\xfe\xff", &big),
            little.clone(),
            big.clone(),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:x?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn another_encoding_is_named_with_its_line() {
        let latin = decode(b"a: 1\nb: M\xfcnchen\n").unwrap_err();
        assert_eq!(latin.line, Some(2));
        assert!(latin.message.contains("0xfc") && latin.message.contains("Windows-1252"), "{latin}");
        assert!(decode(b"\xff\xfe\0\0a\0\0\0").unwrap_err().message.contains("UTF-32"));
        assert!(decode(b"\xff\xfea\0b").unwrap_err().message.contains("UTF-16"));
    }
}
