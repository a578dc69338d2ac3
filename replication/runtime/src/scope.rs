//! [`NodeScope`]: the node to which a thread belongs.

use std::any::{Any, TypeId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;

use crate::ChangeSignal;
use crate::task_records::TaskRecords;

static OF_PROCESS: LazyLock<Arc<NodeScope>> = LazyLock::new(Arc::default);

thread_local! {
    static CURRENT: RefCell<Arc<NodeScope>> = RefCell::new(OF_PROCESS.clone());
}

/// What the threads of one node share. A process has a single scope, unless it runs several nodes
/// and starts each of them in [`NodeScope::separate`].
#[derive(Default)]
pub struct NodeScope {
    has_ended: AtomicBool,
    pub(crate) ended: ChangeSignal,
    pub(crate) activity: NodeActivity,
    pub(crate) tasks: Mutex<TaskRecords>,
    /// What the modules that build on this one keep for each node.
    parts: Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
}

#[derive(Default)]
pub(crate) struct NodeActivity {
    pub(crate) inactive_ms: AtomicU32,
    /// Announces that the node is no longer idle.
    pub(crate) resumed: ChangeSignal,
}

impl NodeScope {
    /// The scope of the calling thread.
    #[must_use]
    pub fn current() -> Arc<Self> {
        CURRENT.with_borrow(Arc::clone)
    }

    pub(crate) fn with_current<T>(read: impl FnOnce(&Self) -> T) -> T {
        CURRENT.with_borrow(|scope| read(scope))
    }

    /// The current node's value of a type, which is created at its first use.
    pub(crate) fn part<T: Any + Default + Send + Sync>() -> Arc<T> {
        let part = Self::with_current(|scope| {
            let mut parts = scope.parts.lock();
            let part = parts.entry(TypeId::of::<T>());
            part.or_insert_with(|| Arc::new(T::default())).clone()
        });
        part.downcast().expect("it is stored under its type")
    }

    /// Runs `start` in a new scope, which the threads that it starts keep.
    pub fn separate<T>(start: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Arc::default());
        let outcome = start();
        CURRENT.set(outer);
        outcome
    }

    /// Moves the calling thread into this scope.
    pub(crate) fn enter(self: &Arc<Self>) {
        CURRENT.set(self.clone());
    }

    /// Ends the waits and tasks of the node, now and in the future.
    pub fn shut_down(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
        self.ended.notify();
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }
}
