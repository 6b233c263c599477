//! Changes the ring when `cluster up` adds or removes nodes, for every provider.
//!
//! New nodes run before they join. A leaving node is drained first, and stopped only when every remaining node has a
//! ring without it. The provider starts and stops the nodes. Each step follows from the recorded layout and the nodes'
//! reports, so an interrupted run can resume.

mod desired;
mod plan;
mod resizer;

pub(crate) use self::desired::DesiredRing;
#[cfg(feature = "aws")]
pub(crate) use self::desired::NodeAccess;
pub(crate) use self::plan::ResizePlan;
pub(crate) use self::resizer::{RING_CHANGE_TIMEOUT, RingResizer};
