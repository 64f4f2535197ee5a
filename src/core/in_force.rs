//! Each precondition of a safety rule is combined with [`in_force`], so that `make mutants` can disable one after the
//! other and show which test fails without it.

/// Always true, so that the compiler removes it.
#[cfg(not(test))]
pub(crate) const fn in_force() -> bool {
    true
}

/// True except in the line that `QUORATE_WITHOUT` names (`src/core/ballot.rs:378`).
#[cfg(test)]
#[track_caller]
pub(crate) fn in_force() -> bool {
    use std::panic::Location;
    use std::sync::LazyLock;

    static WITHOUT: LazyLock<Option<(String, u32)>> = LazyLock::new(|| {
        let place = std::env::var("QUORATE_WITHOUT").ok()?;
        let (file, line) = place.rsplit_once(':')?;
        Some((file.to_owned(), line.parse().ok()?))
    });
    let here = Location::caller();
    !WITHOUT.as_ref().is_some_and(|(file, line)| here.line() == *line && here.file().ends_with(file.as_str()))
}

#[cfg(test)]
mod tests;
