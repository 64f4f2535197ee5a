//! A database built by hand, and how damage in it is reported.

use super::*;

const SIZE: usize = 4096;

/// A page with its header.
fn page(id: u64, flags: u16, count: u16, body: &[u8]) -> Vec<u8> {
    let mut page =
        [&id.to_le_bytes()[..], &flags.to_le_bytes(), &count.to_le_bytes(), &[0; 4], body].concat();
    page.resize(SIZE, 0);
    page
}

/// A leaf with these elements: whether it is a bucket, the key and the value.
fn leaf(id: u64, elements: &[(bool, &[u8], &[u8])]) -> Vec<u8> {
    let (mut heads, mut data) = (Vec::new(), Vec::new());
    for (number, (bucket, key, value)) in elements.iter().enumerate() {
        let place = (elements.len() - number) * 16 + data.len();
        for word in [usize::from(*bucket), place, key.len(), value.len()] {
            heads.extend(u32::try_from(word).unwrap().to_le_bytes());
        }
        data.extend([*key, *value].concat());
    }
    page(id, 2, elements.len().try_into().unwrap(), &[heads, data].concat())
}

fn meta(id: u64, txid: u64) -> Vec<u8> {
    let mut body = Vec::new();
    for word in [0xed0c_daed_u32, 2, 4096, 0] {
        body.extend(word.to_le_bytes());
    }
    for word in [2, 0, u64::MAX, 6, txid] {
        body.extend(word.to_le_bytes());
    }
    body.extend(super::meta::fnv(&body).to_le_bytes());
    page(id, 4, 0, &body)
}

/// Pages 2 to 5: the buckets, a branch, and its two leaves.
fn file() -> Vec<u8> {
    let mut branch = Vec::new();
    for (number, (key, child)) in [(b"a", 4_u64), (b"c", 5)].into_iter().enumerate() {
        let place = u32::try_from((2 - number) * 16 + number).unwrap();
        branch.extend([place.to_le_bytes(), 1_u32.to_le_bytes()].concat());
        branch.extend(child.to_le_bytes());
        assert_eq!(key.len(), 1);
    }
    branch.extend(b"ac");
    let large = [3_u64.to_le_bytes(), [0; 8]].concat();
    let inside = leaf(0, &[(false, b"x", b"1"), (false, b"y", b"2")]);
    let small = [&[0; 16], &inside[..64]].concat();
    [
        meta(0, 8),
        meta(1, 7),
        leaf(2, &[(true, b"large", &large), (true, b"small", &small)]),
        page(3, 1, 2, &branch),
        leaf(4, &[(false, b"a", b"1"), (false, b"b", b"")]),
        leaf(5, &[(false, b"c", b"3")]),
    ]
    .concat()
}

fn rows(bytes: &[u8]) -> Result<Vec<String>, Error> {
    let db = Db::open(bytes, bytes.len() as u64)?;
    let mut all = Vec::new();
    for bucket in db.buckets()? {
        db.rows(&bucket, |key, value| {
            let text = [&bucket.name, b"/".as_slice(), key, b"=", value].concat();
            all.push(String::from_utf8(text).unwrap());
            Ok::<(), Error>(())
        })?;
    }
    Ok(all)
}

#[test]
fn large_and_small_buckets_are_read_in_order() {
    assert_eq!(rows(&file()).unwrap(), ["large/a=1", "large/b=", "large/c=3", "small/x=1", "small/y=2"]);
}

#[test]
fn rows_are_read_from_a_key_on() {
    let bytes = file();
    let db = Db::open(bytes.as_slice(), bytes.len() as u64).unwrap();
    let buckets = db.buckets().unwrap();
    let from = |name: &[u8], key: &[u8]| {
        let (mut all, bucket) = (Vec::new(), buckets.iter().find(|bucket| bucket.name == name).unwrap());
        db.rows_from(bucket, key, |key, _| {
            all.extend_from_slice(key);
            Ok::<(), Error>(())
        })
        .unwrap();
        String::from_utf8(all).unwrap()
    };
    let large = [b"".as_slice(), b"a", b"b", b"bb", b"c", b"d"].map(|key| from(b"large", key));
    assert_eq!(large, ["abc", "abc", "bc", "c", "c", ""]);
    assert_eq!(from(b"small", b"y"), "y");
}

#[test]
fn one_meta_page_is_enough_and_the_newer_one_counts() {
    let mut bytes = file();
    assert_eq!(Db::open(bytes.as_slice(), bytes.len() as u64).unwrap().meta().txid, 8);
    bytes[20] ^= 1;
    assert_eq!(Db::open(bytes.as_slice(), bytes.len() as u64).unwrap().meta().txid, 7);
    bytes[SIZE + 20] ^= 1;
    assert!(matches!(rows(&bytes), Err(Error::NoDatabase(_))));
    let whole = file();
    assert!(matches!(rows(&whole[..5 * SIZE]), Err(Error::NoDatabase(_))), "the last page is cut off");
}

#[test]
fn each_damage_is_named_with_its_page() {
    let broken = |at: usize, byte: u8| {
        let mut bytes = file();
        bytes[at] = byte;
        match rows(&bytes) {
            Err(Error::Damaged { page, damage }) => (page, damage),
            other => panic!("{other:?}"),
        }
    };
    // In the branch: its header has 16 bytes, and its elements have their child at 8.
    let child = 3 * SIZE + 16 + 8;
    assert_eq!(broken(child, 9), (9, Damage::Beyond));
    assert_eq!(broken(child, 1), (1, Damage::Beyond));
    assert_eq!(broken(child + 16, 4), (4, Damage::Twice));
    assert_eq!(broken(child, 3), (3, Damage::Twice));
    assert_eq!(broken(child, 5), (5, Damage::FirstKey));
    assert_eq!(broken(4 * SIZE, 5), (4, Damage::OtherId));
    assert_eq!(broken(4 * SIZE + 8, 4), (4, Damage::Kind));
    assert_eq!(broken(4 * SIZE + 10, 0), (4, Damage::Empty));
    assert_eq!(broken(4 * SIZE + 13, 1), (4, Damage::Beyond));
    assert_eq!(broken(4 * SIZE + 16 + 7, 9), (4, Damage::Element));
    // The key of its second row.
    assert_eq!(broken(4 * SIZE + 16 + 32 + 2, b'a'), (4, Damage::Order));
}
