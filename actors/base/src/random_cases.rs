//! The number of random cases of a test.

/// Returns `all`, or a tenth of `all` if `ACTINIC_TEST_CASES` is `few`, as in `make check`.
pub fn random_cases(all: u32) -> u32 {
    let few = std::env::var_os("ACTINIC_TEST_CASES").is_some_and(|value| value == "few");
    if few {
        all.div_ceil(10)
    } else {
        all
    }
}
