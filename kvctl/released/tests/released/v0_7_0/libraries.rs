//! @generated from release 0.7.0 by generate.py. Do not edit.

fn any<T>() -> T { unreachable!() }

