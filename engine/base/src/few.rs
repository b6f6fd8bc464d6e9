//! A list for the path of requests, many of which concern one partition.

use std::ops::{Deref, DerefMut};
use std::{mem, slice, vec};

/// A list that allocates only if it has several items.
#[derive(Debug, Clone, Default)]
pub enum Few<T> {
    /// No item.
    #[default]
    None,
    /// One item.
    One(T),
    /// Any number of items.
    Many(Vec<T>),
}

impl<T> Few<T> {
    /// An empty list with room for `count` items.
    #[inline]
    #[must_use]
    pub fn with_capacity(count: usize) -> Self {
        if count > 1 { Self::Many(Vec::with_capacity(count)) } else { Self::None }
    }

    /// Appends an item.
    #[inline]
    pub fn push(&mut self, item: T) {
        match self {
            // An assignment would call the destructor of the list.
            Self::None => mem::forget(mem::replace(self, Self::One(item))),
            Self::One(_) => self.spill().push(item),
            Self::Many(items) => items.push(item),
        }
    }

    #[cold]
    fn spill(&mut self) -> &mut Vec<T> {
        let mut items = Vec::with_capacity(4);
        items.extend(mem::take(self));
        *self = Self::Many(items);
        let Self::Many(items) = self else { unreachable!("it has just been assigned") };
        items
    }

    /// Removes the last item.
    pub fn pop(&mut self) -> Option<T> {
        match self {
            Self::Many(items) => items.pop(),
            _ => mem::take(self).into_iter().next(),
        }
    }

    /// Keeps the items for which `is_kept` holds.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&T) -> bool) {
        match self {
            Self::One(item) if !is_kept(item) => *self = Self::None,
            Self::None | Self::One(_) => {}
            Self::Many(items) => items.retain(is_kept),
        }
    }

    /// Converts each item, in the same memory if it fits.
    #[inline]
    pub fn map<U>(self, mut convert: impl FnMut(T) -> U) -> Few<U> {
        match self {
            Self::None => Few::None,
            Self::One(item) => Few::One(convert(item)),
            Self::Many(items) => Few::Many(items.into_iter().map(convert).collect()),
        }
    }
}

impl<T> Deref for Few<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        match self {
            Self::None => &[],
            Self::One(item) => slice::from_ref(item),
            Self::Many(items) => items,
        }
    }
}

impl<T> DerefMut for Few<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Self::None => &mut [],
            Self::One(item) => slice::from_mut(item),
            Self::Many(items) => items,
        }
    }
}

impl<T: PartialEq<U>, U, const N: usize> PartialEq<[U; N]> for Few<T> {
    fn eq(&self, other: &[U; N]) -> bool {
        **self == *other
    }
}

impl<T> From<Vec<T>> for Few<T> {
    fn from(items: Vec<T>) -> Self {
        Self::Many(items)
    }
}

impl<T> From<Few<T>> for Vec<T> {
    fn from(few: Few<T>) -> Self {
        match few {
            Few::Many(items) => items,
            few => few.into_iter().collect(),
        }
    }
}

impl<T> FromIterator<T> for Few<T> {
    #[inline]
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let items = items.into_iter();
        let mut few = Self::with_capacity(items.size_hint().0);
        items.for_each(|item| few.push(item));
        few
    }
}

/// Moves the items out of a [`Few`].
#[derive(Debug)]
pub enum IntoIter<T> {
    /// At most one item.
    One(Option<T>),
    /// Any number of items.
    Many(vec::IntoIter<T>),
}

impl<T> Iterator for IntoIter<T> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match self {
            Self::One(item) => item.take(),
            Self::Many(items) => items.next(),
        }
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::One(item) => item.iter().size_hint(),
            Self::Many(items) => items.size_hint(),
        }
    }
}

impl<T> IntoIterator for Few<T> {
    type Item = T;
    type IntoIter = IntoIter<T>;

    #[inline]
    fn into_iter(self) -> IntoIter<T> {
        match self {
            Self::None => IntoIter::One(None),
            Self::One(item) => IntoIter::One(Some(item)),
            Self::Many(items) => IntoIter::Many(items.into_iter()),
        }
    }
}

impl<'a, T> IntoIterator for &'a Few<T> {
    type Item = &'a T;
    type IntoIter = slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
