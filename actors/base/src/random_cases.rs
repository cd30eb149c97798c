//! The number of random cases of a test.

/// Returns `full_count`, or a tenth of it if `ACTINIC_TEST_CASES` is `few`, as in `make check`.
pub fn random_cases(full_count: u32) -> u32 {
    let wants_few = std::env::var_os("ACTINIC_TEST_CASES").is_some_and(|value| value == "few");
    if wants_few {
        full_count.div_ceil(10)
    } else {
        full_count
    }
}
