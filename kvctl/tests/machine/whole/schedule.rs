//! The scheduled repair of the manual's examples replaces a terminated instance, from a machine with no state.
//!
//! The keys are then read with `--consistency all`, which needs the repaired node.

use std::sync::PoisonError;

use super::TIME_SCALE;
use super::account::{EmulatedAccount, prerequisites_met};
use super::first_boot::UP;
use crate::lab::wait_until;
use crate::schedule_examples::{commands, policy_parts};
use crate::{ONE_AT_A_TIME, emulator};

const KEYS: usize = 20;

fn terminate(account: &mut EmulatedAccount, node: &str) {
    let world = account.hypervisor.world();
    let id = &world.instances.iter().find(|instance| instance.node == node).expect("its instance").id;
    let script = format!("import boto3; boto3.client('ec2', 'us-east-1').terminate_instances(InstanceIds=['{id}'])");
    let mut command = account.command(&emulator::python());
    command.args(["-B", "-c", &script]);
    account.finish(command, 0, |_, _| {});

    wait_until(|| {
        account.hypervisor.sync(&account.lab);
        if account.hypervisor.guest(node).is_none() { Ok(()) } else { Err(format!("the end of {node}")) }
    });
}

fn repair_on_a_schedule(engine: &str) {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    if !prerequisites_met() {
        return;
    }
    let mut account = EmulatedAccount::new(TIME_SCALE);
    let Some(tools) = super::engine_environment(engine, &account) else { return };
    account.add_neighbours(&[]);
    super::write_spec(&account, "volume_gib: 1\nalerts: ops@example.com\n");
    account.enforce_policy(&[]);
    let mut up = account.kvctl_command(&format!("{UP} --engine {engine}"));
    up.envs(tools.clone());
    account.finish(up, 0, |_, _| {});
    for key in 0..KEYS {
        account.kvctl(&format!("kv put key{key} value{key} --consistency all"), 0);
    }

    account.enforce_policy_parts(policy_parts(), &[]);
    let volume = account.hypervisor.volume_of("b1");
    terminate(&mut account, "b1");
    let mut scheduled = account.kvctl_command(commands()[0]);
    scheduled.envs(tools).env("KVCTL_STATE_DIR", account.lab.dir.join("schedule"));
    let output = account.finish(scheduled, 0, |_, _| {}).stdout;

    assert!(output.contains("1 node repaired"), "{output}");
    assert_eq!((account.hypervisor.launched, account.hypervisor.volume_of("b1")), (4, volume));
    for key in 0..KEYS {
        assert_eq!(
            account.kvctl(&format!("kv get key{key} --consistency all"), 0).stdout.trim(),
            format!("value{key}")
        );
    }
    assert_eq!(account.hypervisor.world().denied, [""; 0]);
    account.assert_neighbours_unchanged();
}

#[test]
#[ignore = "deep: whole-aws"]
fn the_schedule_replaces_a_terminated_instance_with_the_sdk() {
    repair_on_a_schedule("sdk");
}

#[test]
#[ignore = "deep: whole-aws"]
fn the_schedule_replaces_a_terminated_instance_with_terraform() {
    repair_on_a_schedule("terraform");
}
