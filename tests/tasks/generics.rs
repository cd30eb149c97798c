//! Generic remote functions.

use std::str::FromStr;

use actinic::prelude::*;

use crate::{both, result};

#[remote(for_types(u32, String))]
fn sort<T: Ord>(mut items: Vec<T>) -> Result<Vec<T>, TaskError> {
    let Some(pivot) = items.pop() else { return Ok(items) };
    let (low, high): (Vec<T>, Vec<T>) = items.into_iter().partition(|item| *item < pivot);
    let (low, high) = actinic::get((sort::<T>().remote(low), sort::<T>().remote(high)))?;
    Ok([low, vec![pivot], high].concat())
}

#[remote(for_types((u32, u8), (u32, u64)), num_cpus = 0.5)]
fn convert<A: ToString, B>(value: A) -> Result<B, <B as FromStr>::Err>
where
    B: FromStr,
{
    value.to_string().parse()
}

both! {
    fn a_generic_function_runs_for_each_listed_type(_rt: Runtime) {
        assert_eq!(result(sort::<u32>().remote(vec![10, 9, 1])).unwrap(), [1, 9, 10]);
        let texts = ["10", "9", "1"].map(str::to_owned).to_vec();
        assert_eq!(result(sort::<String>().options().num_returns(3).remote(texts)).unwrap(), ["1", "10", "9"]);
        assert_eq!(result(convert::<u32, u64>().remote(300)), Ok(300));
        let error = result(convert::<u32, u8>().remote(300)).unwrap_err();
        assert!(error.to_string().contains("convert<u32,u8>"), "{error}");
    }
}
