//! The part of a group's leader in the prefixes with `EACH` that the group owns: keys from before the
//! rule get their children, and after the rule the children return.

use bailiwick_authority::authority::{Authority, FamilyStage};
use bailiwick_cluster::routing::steps::pack;
use bailiwick_frame::ErrorCode;

use super::step::{Answer, End, Order, Step, code, failed};

/// Number of children that are called back at a time.
const GATHERED_AT_ONCE: usize = 1024;

/// The next step for a family, given the answer to the last one. An entry divides so many `keys`.
#[must_use]
pub fn tend_family(
    authority: &Authority,
    prefix: &[u8],
    keys: usize,
    answer: Option<Answer>,
) -> Step {
    let (own, has_asked) = (authority.group(), answer.is_some());
    match answer {
        Some(it)
            if matches!(
                code(&it),
                Some(ErrorCode::Phase | ErrorCode::Locked | ErrorCode::Stray)
            ) =>
        {
            return Step::End(End::Later);
        }
        Some(answer @ Err(_)) => return failed(&answer),
        _ => {}
    }
    let divide = Order::new("_DIVIDE", prefix).number(keys as u64).ask(own);
    match authority.family(prefix).map(|it| it.stage) {
        None | Some(FamilyStage::Founding) => Step::End(End::Done),
        Some(FamilyStage::Dividing(_)) => divide,
        Some(FamilyStage::Gathering) if has_asked => Step::End(End::Later),
        Some(FamilyStage::Gathering) => {
            let children = authority.children_from(prefix, b"");
            let children = children.filter_map(|(child, it)| Some((child, it.delegated?)));
            let children = Vec::from_iter(children.take(GATHERED_AT_ONCE));
            let resting = children.iter().filter(|it| it.1.moving.is_none());
            let steps = Vec::from_iter(resting.map(|it| Order::new("_DROP", it.0).into_command()));
            match (children.is_empty(), steps.is_empty()) {
                (true, _) => divide,
                (false, true) => Step::End(End::Later),
                (false, false) => Step::Ask {
                    group: own,
                    command: pack(steps),
                },
            }
        }
    }
}
