//! Chooses the image of a member's etcd.

use quorate_agent::fault::Fault;
use quorate_api::config::Kubernetes;
use quorate_core::federation::spec::DEFAULT_VERSION;

/// The image of a version at this site.
pub(crate) fn found(section: &Kubernetes, version: &str) -> Result<String, Fault> {
    section.etcd_image(version).map(str::to_owned).ok_or_else(|| {
        let known: Vec<&str> = section.etcd_images.keys().map(String::as_str).collect();
        let known = known.join(", ");
        Fault::new(format!(
            "no image of etcd {version} at this site, only of {known}; add it to kubernetes.etcdImages"
        ))
    })
}

/// The image of a member, and the version that it is chosen for: the `granted` one, else that of its StatefulSet.
///
/// The member's Secret outlives the StatefulSet. After a hibernation it names the version that ran last, because the
/// `desired` one may not be checked yet. The image of that version may have moved to another registry meanwhile.
pub(crate) fn choose<'a>(
    section: &Kubernetes,
    granted: Option<&'a str>,
    running: Option<&str>,
    (last_image, last): (Option<&str>, Option<&'a str>),
    desired: Option<&'a str>,
) -> Result<(String, Option<&'a str>), Fault> {
    match (granted, running, last_image) {
        (None, Some(image), _) => Ok((image.to_owned(), last)),
        (None, None, Some(image)) => {
            Ok((last.and_then(|version| section.etcd_image(version)).unwrap_or(image).to_owned(), last))
        }
        _ => {
            let version = granted.or(desired).unwrap_or(DEFAULT_VERSION);
            Ok((found(section, version)?, Some(version)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_wakes_with_its_last_version_from_the_current_registry() {
        let config = "site: east\ntrustDomain: t.test\nmesh: 6f0c8d1e-0000-4000-8000-000000000001\naddress: 10.0.0.1\n\
            kubernetes: {namespace: quorate, image: new.test/quorate:1, \
            etcdImages: {'3.5': new.test/etcd:3.5, '3.6': new.test/etcd:3.6}}";
        let section = quorate_api::config::parse(config).unwrap().kubernetes.unwrap();
        let chosen =
            |granted, running, noted| choose(&section, granted, running, noted, Some("3.6")).unwrap().0;
        let slept = (Some("old.test/etcd:3.5"), Some("3.5"));
        assert_eq!(chosen(None, None, slept), "new.test/etcd:3.5");
        assert_eq!(
            chosen(None, None, (slept.0, None)),
            "old.test/etcd:3.5",
            "an earlier agent noted no version"
        );
        assert_eq!(chosen(None, Some("old.test/etcd:3.5"), slept), "old.test/etcd:3.5");
        assert_eq!(chosen(Some("3.6"), Some("old.test/etcd:3.5"), slept), "new.test/etcd:3.6");
        assert_eq!(chosen(None, None, (None, None)), "new.test/etcd:3.6");
    }
}
