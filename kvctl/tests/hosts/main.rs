//! Tests the playbooks on existing hosts, first alone and then through kvctl: bootstrap, changes, inspection and
//! decommissioning.
//!
//! Each host is a disposable Debian root with systemd and sshd, booted by systemd-nspawn in an isolated network.
//! `.ci/hosts.sh` builds the root, and `.ci/playbooks.sh` installs Ansible. Without root or a required tool, the tests
//! are reported as skipped, or fail if `CI=true`.

#[path = "../machine/authority.rs"]
mod authority;
#[path = "../it/cluster/background.rs"]
mod background;
mod by_hand;
mod changing;
mod cluster;
mod data;
#[path = "../machine/host.rs"]
mod host;
#[path = "../machine/lab.rs"]
mod lab;
#[path = "../it/cluster/load.rs"]
mod load;
mod maintenance;
#[path = "../machine/needs.rs"]
mod needs;
mod occupied;
mod operator;
#[path = "../it/printed_commands.rs"]
mod printed_commands;
mod recovery;
mod remote;
mod signals;
mod steps;
#[path = "../it/cluster/walk.rs"]
mod walk;

use cluster::HostsCluster;

fn can_run() -> bool {
    let programs = ["ssh", "ssh-keygen", "strip", "tar"];
    needs::check_prerequisites(
        &programs,
        &[(cluster::ansible_bin_dir().join("ansible-playbook"), "sh .ci/playbooks.sh")],
    )
}

/// Boots machines from a root directory for an operator with the `oldest` or `newest` Ansible; `None` if either is
/// missing.
fn boot_with_ansible_version(base: &str, ansible: &str, machines: &[[&'static str; 2]]) -> Option<HostsCluster> {
    let hosts = needs::target_dir().join("hosts");
    let (base, ansible) = (hosts.join(base), hosts.join(format!("ansible-{ansible}/bin")));
    let files =
        [base.join("usr/sbin/sshd"), ansible.join("ansible-playbook")].map(|file| (file, "sh .ci/hosts-deep.sh"));
    needs::check_prerequisites(&["ssh", "ssh-keygen", "strip", "nft"], &files)
        .then(|| HostsCluster::boot_with(&base, &ansible, machines))
}

#[test]
#[ignore = "deep: hosts"]
fn playbooks_work_with_oldest_ansible_on_debian_12() {
    if let Some(cluster) = boot_with_ansible_version("base", "oldest", &by_hand::MACHINES) {
        by_hand::run_all(&cluster);
    }
}

#[test]
#[ignore = "deep: hosts"]
fn playbooks_work_with_newest_ansible_on_debian_13() {
    if let Some(cluster) = boot_with_ansible_version("debian13", "newest", &by_hand::MACHINES) {
        by_hand::run_all(&cluster);
    }
}

#[test]
#[ignore = "deep: hosts"]
fn kvctl_manages_hosts_behind_a_bastion_and_nat() {
    if let Some(mut cluster) = boot_with_ansible_version("debian13", "newest", &remote::MACHINES) {
        remote::run_all(&mut cluster);
    }
}

/// One scenario with many steps, because booting and bootstrapping for each would take minutes.
#[test]
#[ignore = "deep: hosts"]
fn playbooks_bootstrap_operate_and_decommission_hosts() {
    if !can_run() {
        return;
    }
    let mut cluster = HostsCluster::boot();
    let before = steps::list_host_footprint(&cluster);
    steps::bootstrap(&cluster);
    steps::files_are_as_in_aws(&cluster);
    steps::firewall_admits_only_expected_sources(&cluster);
    steps::prometheus_sees_the_nodes(&cluster);
    steps::a_power_cut_is_survived(&mut cluster);
    steps::a_second_run_changes_nothing(&cluster);
    steps::a_new_certificate_needs_no_restart(&cluster);
    steps::firewall_lockout_is_rolled_back(&cluster);
    steps::an_upgrade_goes_node_by_node(&cluster);
    steps::bundles_hold_no_secret(&cluster);
    steps::decommissioning_leaves_nothing(&cluster, &before);
}

/// Runs a scenario on new machines, with the usual system and Ansible.
fn run_on(machines: &[[&'static str; 2]], scenario: fn(&HostsCluster)) {
    if can_run() {
        scenario(&HostsCluster::boot_with(&needs::base_rootfs(), &cluster::ansible_bin_dir(), machines));
    }
}

#[test]
fn lifecycle_leaves_an_occupied_host_as_it_was() {
    run_on(&occupied::MACHINES, occupied::run_all);
}

#[test]
fn data_script_finds_the_store_and_touches_no_other_file() {
    run_on(&occupied::MACHINES, data::run_all);
}

#[test]
#[ignore = "deep: hosts"]
fn deletion_names_the_data_on_a_missing_disk() {
    run_on(&occupied::MACHINES, occupied::delete_without_the_disk);
}

#[test]
#[ignore = "deep: machines"]
fn installed_collection_survives_mistakes_and_removes_only_its_own() {
    run_on(&recovery::MACHINES, recovery::run_all);
}

#[test]
#[ignore = "deep: machines"]
fn kvctl_creates_upgrades_and_deletes_six_host_cluster() {
    if !can_run() {
        return;
    }
    let mut cluster = HostsCluster::boot();
    steps::bootstrap(&cluster);
    cluster.grow();
    operator::unmanaged_hosts_are_left_alone(&cluster);
    operator::check_cluster_lifecycle(&cluster);
}

#[test]
#[ignore = "deep: machines"]
fn hosts_are_added_and_replaced_under_load() {
    if !can_run() {
        return;
    }
    let mut cluster = HostsCluster::boot();
    cluster.grow();
    changing::hosts_are_added_replaced_and_removed(&cluster);
}

#[test]
#[ignore = "deep: hosts"]
fn hosts_get_settings_patches_and_reboots_under_load() {
    if let Some(mut cluster) = boot_three_hosts() {
        maintenance::run_all(&mut cluster);
    }
}

#[test]
#[ignore = "deep: hosts"]
fn sick_hosts_keep_their_quorum_and_get_their_settings() {
    if let Some(mut cluster) = boot_three_hosts() {
        maintenance::run_on_sick_cluster(&mut cluster);
    }
}

#[test]
#[ignore = "deep: walks"]
fn advice_leads_back_to_health_on_a_walk() {
    if let Some(mut cluster) = boot_three_hosts() {
        maintenance::walk(&mut cluster);
    }
}

fn boot_three_hosts() -> Option<HostsCluster> {
    let machines = cluster::NODES.map(|[name, _, address]| [name, address]);
    can_run().then(|| HostsCluster::boot_with(&needs::base_rootfs(), &cluster::ansible_bin_dir(), &machines))
}

#[test]
#[ignore = "deep: machines"]
fn signals_stop_commands_on_hosts_and_a_second_operator_waits() {
    if can_run() {
        signals::run_all(&HostsCluster::boot());
    }
}
