//! [`Block`]: the reference-counted allocation behind an entry, and all unsafe code for it.
//!
//! The code relies on three rules:
//!
//! * The header describes the block ([`Shape`]) from its creation to its release. It changes only
//!   together with the content, and within the same rounded size.
//! * A block is written only through `&mut Block`, and only while its reference count is one. The
//!   count itself and the access clock are exempt, because they are atomic.
//! * A block has [`KIND_OBJECT`] exactly if its value is the pointer of an `Arc<Object>`.

use std::alloc::{alloc, dealloc, handle_alloc_error};
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering, fence};
use std::{ptr, slice};

use super::Stamp;
use super::address::Address;
use super::shape::{EXPIRES, HEADER_BYTES, Header, KIND_OBJECT, LONG_KEY, Shape};
use crate::Object;

// A block is Send and Sync because its address is a number. That is right only if objects are too.
const _: () = {
    const fn is_shareable<T: Send + Sync>() {}
    is_shareable::<Object>();
};

/// A value in the form in which a block stores it.
pub(super) enum Stored<'a> {
    /// Any kind but [`KIND_OBJECT`], and the value's bytes.
    Inline(u8, &'a [u8]),
    Object(Arc<Object>),
}

impl Stored<'_> {
    #[inline]
    fn shape(&self, key_end: usize, expires: bool) -> Shape {
        match *self {
            Self::Inline(kind, bytes) => {
                assert!(kind < KIND_OBJECT, "bytes are no object");
                Shape::new(key_end, kind, bytes.len(), expires)
            }
            Self::Object(_) => {
                Shape::new(key_end, KIND_OBJECT, size_of::<*const Object>(), expires)
            }
        }
    }
}

pub(super) struct Block(Address);

impl Block {
    pub(super) fn new(
        key: &[u8],
        value: Stored<'_>,
        expires_at_ms: Option<i64>,
        stamp: Stamp,
    ) -> Self {
        let long_len = u32::try_from(key.len()).expect("a request is shorter than 4 GiB");
        let key_len = u8::try_from(key.len()).unwrap_or(LONG_KEY);
        let key_start = HEADER_BYTES + usize::from(key_len == LONG_KEY) * size_of::<u32>();
        let shape = value.shape(key_start + key.len(), expires_at_ms.is_some());
        let layout = shape.layout();
        // SAFETY: the layout is never empty, it holds at least the header.
        let start = unsafe { alloc(layout) };
        if start.is_null() {
            handle_alloc_error(layout)
        }
        let mut block = Self(Address::new(start, layout.size()));
        // SAFETY: the block is new, as large as `shape` says, and aligned for a header.
        unsafe {
            start.cast::<Header>().write(Header {
                references: AtomicU32::new(1),
                access: AtomicU32::new(stamp.access),
                version: stamp.version,
                value_len: shape.value_len,
                key_len,
                flags: shape.flags,
            });
            if key_len == LONG_KEY {
                block.at::<u32>(HEADER_BYTES).write(long_len);
            }
            ptr::copy_nonoverlapping(key.as_ptr(), block.at(key_start), key.len());
            block.write_body(shape, value, expires_at_ms);
        }
        block
    }

    #[inline]
    pub(super) fn address(&self) -> Address {
        self.0
    }

    #[inline]
    pub(super) fn header(&self) -> &Header {
        // SAFETY: the block is alive, and its plain fields change only through `&mut Block`.
        unsafe { &*self.at(0) }
    }

    #[inline]
    pub(super) fn kind(&self) -> u8 {
        self.header().flags & !EXPIRES
    }

    #[inline]
    pub(super) fn shape(&self) -> Shape {
        Shape {
            key_end: self.key_range().end,
            value_len: self.header().value_len,
            flags: self.header().flags,
        }
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        let Range { start, end } = self.key_range();
        // SAFETY: the key was written there at creation.
        unsafe { slice::from_raw_parts(self.at(start), end - start) }
    }

    #[inline]
    pub(super) fn expires_at_ms(&self) -> Option<i64> {
        // SAFETY: with this flag the expiry follows the key.
        let read = || unsafe { self.at::<i64>(self.key_range().end).read_unaligned() };
        (self.header().flags & EXPIRES != 0).then(read)
    }

    /// Returns the bytes of a value that is stored inline.
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        let shape = self.shape();
        // SAFETY: a value of this length was written there.
        unsafe { slice::from_raw_parts(self.at(shape.value_offset()), shape.value_len.into()) }
    }

    /// Returns the value unless it is stored inline.
    #[inline]
    pub(super) fn object(&self) -> Option<&Object> {
        // SAFETY: the block keeps its count of the object while it is borrowed.
        self.object_ptr().map(|object| unsafe { &*object })
    }

    /// Returns the value, to be stored in another block.
    pub(super) fn stored(&self) -> Stored<'_> {
        match self.object_ptr() {
            // SAFETY: the pointer came from `Arc::into_raw`, and the block keeps its own count.
            Some(object) => Stored::Object(unsafe {
                Arc::increment_strong_count(object);
                Arc::from_raw(object)
            }),
            None => Stored::Inline(self.kind(), self.bytes()),
        }
    }

    /// Returns the value unless it is stored inline. Copies block and object if they are shared.
    pub(super) fn object_mut(&mut self) -> Option<&mut Object> {
        if self.shares_object(self.object_ptr()?) {
            self.copy_object();
        }
        // Pairs with the release by former owners of the object.
        fence(Ordering::Acquire);
        // SAFETY: block and object have one owner, and there are no weak pointers to objects.
        self.object_ptr()
            .map(|object| unsafe { &mut *object.cast_mut() })
    }

    /// Returns the value unless it is stored inline, or block or object are shared.
    pub(super) fn unshared_object(&mut self) -> Option<&mut Object> {
        if self.shares_object(self.object_ptr()?) {
            return None;
        }
        self.object_mut()
    }

    /// Whether the block or its object, which is at `pointer`, have another owner.
    #[inline]
    fn shares_object(&self, pointer: *const Object) -> bool {
        // SAFETY: the pointer came from `Arc::into_raw`, and the count stays with the block.
        let object = ManuallyDrop::new(unsafe { Arc::from_raw(pointer) });
        // In this order, because other owners of the block can add owners of the object.
        !self.is_unshared() || Arc::strong_count(&object) > 1
    }

    #[cold]
    fn copy_object(&mut self) {
        let copy = self.object().expect("the caller has found one").clone();
        self.replace(
            Stored::Object(Arc::new(copy)),
            self.expires_at_ms(),
            self.stamp(),
        );
    }

    /// Replaces value and expiry, in place if the block is unshared and has the right size.
    #[inline(always)]
    pub(super) fn replace(&mut self, value: Stored<'_>, expires_at_ms: Option<i64>, stamp: Stamp) {
        let old = self.shape();
        let shape = value.shape(old.key_end, expires_at_ms.is_some());
        if shape.size_bytes() != old.size_bytes() || !self.is_unshared() {
            *self = Self::new(self.key(), value, expires_at_ms, stamp);
            return;
        }
        // SAFETY: the block is unshared and has the size of `shape`. The old object, if any, is
        // released before its pointer is overwritten.
        unsafe {
            self.drop_object();
            let header = &mut *self.at::<Header>(0);
            header.value_len = shape.value_len;
            header.flags = shape.flags;
            header.version = stamp.version;
            *header.access.get_mut() = stamp.access;
            self.write_body(shape, value, expires_at_ms);
        }
    }

    /// Replaces an inline value by one of the same kind and length, and keeps the expiry. Returns
    /// false if it is of another kind or length, or if the block is shared.
    #[inline(always)]
    pub(super) fn overwrite(&mut self, kind: u8, bytes: &[u8], stamp: Stamp) -> bool {
        let shape = self.shape();
        let is_alike = self.kind() == kind && usize::from(shape.value_len) == bytes.len();
        if !is_alike || kind >= KIND_OBJECT || !self.is_unshared() {
            return false;
        }
        // SAFETY: the block is unshared, so `bytes` is not in it, and has a value of this length.
        unsafe {
            let header = &mut *self.at::<Header>(0);
            header.version = stamp.version;
            *header.access.get_mut() = stamp.access;
            ptr::copy_nonoverlapping(bytes.as_ptr(), self.at(shape.value_offset()), bytes.len());
        }
        true
    }

    #[inline]
    pub(super) fn stamp(&self) -> Stamp {
        Stamp {
            version: self.header().version,
            access: self.header().access.load(Ordering::Relaxed),
        }
    }

    /// Panics if the block is shared.
    #[inline]
    pub(super) fn set_version(&mut self, version: u32) {
        assert!(self.is_unshared(), "an edited entry is its owner's alone");
        // SAFETY: unshared, and we hold `&mut self`.
        unsafe { (*self.at::<Header>(0)).version = version };
    }

    #[inline]
    fn at<T>(&self, offset: usize) -> *mut T {
        self.0.pointer().wrapping_add(offset).cast()
    }

    #[inline]
    fn key_range(&self) -> Range<usize> {
        match self.header().key_len {
            LONG_KEY => {
                let start = HEADER_BYTES + size_of::<u32>();
                // SAFETY: the length of a long key follows the header, so it is aligned.
                start..start + unsafe { self.at::<u32>(HEADER_BYTES).read() } as usize
            }
            len => HEADER_BYTES..HEADER_BYTES + usize::from(len),
        }
    }

    #[inline]
    pub(super) fn is_unshared(&self) -> bool {
        // Acquire pairs with the release in `drop`: all accesses of former owners have happened
        // before we write to the block.
        self.header().references.load(Ordering::Acquire) == 1
    }

    #[inline]
    fn object_ptr(&self) -> Option<*const Object> {
        let place = || self.at::<*const Object>(self.shape().value_offset());
        // SAFETY: the value of this kind is such a pointer.
        (self.kind() == KIND_OBJECT).then(|| unsafe { place().read_unaligned() })
    }

    /// Writes expiry and value.
    ///
    /// # Safety
    /// The block must be unshared, own no object, and have `shape`, which is that of the arguments.
    #[inline(always)]
    unsafe fn write_body(&mut self, shape: Shape, value: Stored<'_>, expires_at_ms: Option<i64>) {
        let place = self.at::<u8>(shape.value_offset());
        // SAFETY: `shape` places everything inside the block. The bytes borrow from elsewhere,
        // because this block is unshared and borrowed mutably.
        unsafe {
            if let Some(at_ms) = expires_at_ms {
                self.at::<i64>(shape.key_end).write_unaligned(at_ms);
            }
            match value {
                Stored::Inline(_, bytes) => {
                    ptr::copy_nonoverlapping(bytes.as_ptr(), place, bytes.len())
                }
                Stored::Object(object) => place
                    .cast::<*const Object>()
                    .write_unaligned(Arc::into_raw(object)),
            }
        }
    }

    /// # Safety
    /// The block must be unshared, and its value must not be read again.
    #[inline]
    unsafe fn drop_object(&mut self) {
        if let Some(object) = self.object_ptr() {
            // SAFETY: the block owns one count of the object and releases it here.
            drop(unsafe { Arc::from_raw(object) });
        }
    }
}

impl Clone for Block {
    fn clone(&self) -> Self {
        // Relaxed is enough to increment the count of a block that is already held (as in Arc).
        let before = self.header().references.fetch_add(1, Ordering::Relaxed);
        assert!(before < u32::MAX / 2, "entry shared {before} times");
        Self(self.0)
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if self.header().references.fetch_sub(1, Ordering::Release) != 1 {
            return;
        }
        fence(Ordering::Acquire);
        let layout = self.shape().layout();
        // SAFETY: this was the last owner; the layout is the one used for the allocation.
        unsafe {
            self.drop_object();
            dealloc(self.at(0), layout);
        }
    }
}
