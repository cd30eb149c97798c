//! `Shape`, and the errors of tensors.

use std::{fmt, ops::Deref};

use smallvec::SmallVec;

use super::DType;

/// The length of a tensor along each axis, the outermost first. The shape of a single number is empty. Conversions accept `[2, 3]`,
/// `(2, 3)`, `6` and a `Vec`.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Shape(SmallVec<usize, 4>);

impl Shape {
    /// The number of elements. `None` if it overflows.
    #[must_use]
    pub fn element_count(&self) -> Option<usize> {
        self.0.iter().try_fold(1_usize, |count, extent| count.checked_mul(*extent))
    }

    /// The offset of the element at `index` in row-major order. `None` if it is out of bounds.
    #[must_use]
    pub fn offset_of(&self, index: &[usize]) -> Option<usize> {
        if index.len() != self.0.len() {
            return None;
        }
        let mut offset = 0;
        for (extent, at) in self.0.iter().zip(index) {
            if at >= extent {
                return None;
            }
            offset = offset * extent + at;
        }
        Some(offset)
    }
}

impl Deref for Shape {
    type Target = [usize];

    fn deref(&self) -> &[usize] {
        &self.0
    }
}

impl fmt::Debug for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl From<usize> for Shape {
    fn from(extent: usize) -> Self {
        Self([extent].into())
    }
}

impl From<()> for Shape {
    fn from((): ()) -> Self {
        Self::default()
    }
}

impl From<&[usize]> for Shape {
    fn from(extents: &[usize]) -> Self {
        Self(extents.into())
    }
}

impl From<Vec<usize>> for Shape {
    fn from(extents: Vec<usize>) -> Self {
        Self(SmallVec::from_vec(extents))
    }
}

impl From<&Shape> for Shape {
    fn from(shape: &Shape) -> Self {
        shape.clone()
    }
}

impl<const N: usize> From<[usize; N]> for Shape {
    fn from(extents: [usize; N]) -> Self {
        Self(extents.into())
    }
}

macro_rules! shape_from_tuple {
    ($($name:ident: $extent:ty),+) => {
        impl From<($($extent,)+)> for Shape {
            fn from(($($name,)+): ($($extent,)+)) -> Self {
                Self::from([$($name),+])
            }
        }
    };
}

shape_from_tuple!(a: usize);
shape_from_tuple!(a: usize, b: usize);
shape_from_tuple!(a: usize, b: usize, c: usize);
shape_from_tuple!(a: usize, b: usize, c: usize, d: usize);

/// Why a tensor could not be created.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TensorError {
    /// The number of elements does not fit the shape.
    #[error("a tensor of shape {shape} has {needed:?} elements, but {found} were given")]
    ElementCount {
        /// The requested shape.
        shape: Shape,
        /// The number of elements of the shape. `None` if it overflows.
        needed: Option<usize>,
        /// The number of given elements.
        found: usize,
    },
    /// The shapes of two tensors are incompatible.
    #[error("cannot {operation} tensors of shapes {left} and {right}")]
    Mismatch {
        operation: &'static str,
        /// The shape of the left tensor.
        left: Shape,
        /// The shape of the right tensor.
        right: Shape,
    },
    /// An encoded tensor has another element type.
    #[error("the tensor holds {found}, but {expected} was requested")]
    ElementType {
        /// The requested type.
        expected: DType,
        /// The type of the encoded tensor.
        found: DType,
    },
    /// The length of a buffer is not a multiple of the element size.
    #[error("{len_bytes} bytes are not a whole number of {dtype} elements")]
    PartialElement { dtype: DType, len_bytes: usize },
}

crate::debug_as_sentence!(TensorError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shape_is_written_as_an_array_a_tuple_a_vector_or_a_number() {
        assert_eq!(Shape::from([2, 3]), Shape::from((2, 3)));
        assert_eq!(Shape::from([2, 3]), Shape::from(vec![2, 3]));
        assert_eq!(Shape::from(6), Shape::from([6]));
        assert_eq!(Shape::from(()).element_count(), Some(1));
    }

    #[test]
    fn an_overflowing_shape_has_no_element_count() {
        assert_eq!(Shape::from([usize::MAX, 2]).element_count(), None);
    }

    #[test]
    fn an_index_outside_of_the_shape_has_no_offset() {
        let shape = Shape::from([2, 3]);
        assert_eq!(shape.offset_of(&[1, 2]), Some(5));
        assert_eq!(shape.offset_of(&[2, 0]), None);
        assert_eq!(shape.offset_of(&[1]), None);
    }
}
