use super::layout::{Connection, Credentials, KeyPair, Layout};
use super::*;

fn permission(path: &str, access: Access) -> Permission {
    Prefix { path: path.to_owned(), access: Some(access) }.permission()
}

#[test]
fn only_names_of_quorate_are_taken_for_its_own() {
    let name = |login, unique| UserName::new("a-b".parse().unwrap(), "east".parse().unwrap(), login, unique);
    let all = [name(Login::Certificate, b"1"), name(Login::Password, b"1"), name(Login::Password, b"2")];
    assert!(all[0] != all[1] && all[1] != all[2]);
    for user in all {
        assert_eq!(UserName::parse(&user.to_string()), Some(user));
    }
    for other in
        ["root", "main-client-tls", "a_east_cafe", "a_east_x12345678", "a_b_east_c12345678", "a_east_é"]
    {
        assert_eq!(UserName::parse(other), None, "{other}");
    }
}

#[test]
fn rights_are_changed_without_a_needless_call_or_a_gap() {
    let [all, read, part] = [("/a/", Access::ReadWrite), ("/a/", Access::Read), ("/a/b/", Access::ReadWrite)]
        .map(|(path, access)| permission(path, access));
    assert_eq!(all.end, b"/a0");
    let keys = |permissions: &[&Permission]| Rights::Keys(permissions.iter().copied().cloned().collect());
    let (own, grant) = (|| "u".to_owned(), |permission: &Permission| Change::Grant(permission.clone()));
    assert_eq!(
        changes("u", &keys(&[&all]), &Stored::default()),
        [Change::AddUser, Change::AddRole, grant(&all), Change::GrantRole(own())]
    );
    let stored = Stored { roles: Some(vec![own()]), permissions: Some(vec![all.clone()]) };
    assert_eq!(changes("u", &keys(&[&all]), &stored), []);
    assert_eq!(changes("u", &keys(&[&part]), &stored), [grant(&part), Change::Revoke(all)]);
    assert_eq!(changes("u", &keys(&[&read, &part]), &stored), [grant(&part), grant(&read)]);
    assert_eq!(
        changes("u", &Rights::Root, &stored),
        [Change::GrantRole(ROOT.to_owned()), Change::RevokeRole(own())]
    );
}

#[test]
fn each_layout_is_read_back() {
    let pair =
        |name: &str| KeyPair { cert: format!("{name}\n-----END CERTIFICATE-----\n"), key: name.to_owned() };
    let connection = Connection { roots: pair("root").cert, endpoints: "https://a:1,https://b:1".to_owned() };
    for layout in [Layout::Standard, Layout::HyperShift, Layout::Cilium, Layout::ClusterAPI, Layout::Kamaji] {
        let credentials = Credentials {
            username: "u".to_owned(),
            password: (layout == Layout::Standard).then(|| "p".to_owned()),
            client: pair("client"),
            authority: (layout == Layout::Kamaji).then(|| pair("own")),
        };
        let secrets = layout.write(&credentials, &connection);
        assert_eq!(secrets.len(), layout.secrets("u").len());
        assert!(layout.read(|name| secrets[0].get(name).cloned()) == credentials, "{layout:?}");
        assert_eq!(secrets[0]["endpoints"] == "a:1,b:1", layout == Layout::Kamaji);
    }
}
