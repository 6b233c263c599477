//! Joins launch templates with their users in other units, and users with the templates that they look up.
//!
//! `members` has already joined those of one configuration. The join is repeated after each merge. A half that stays
//! alone gets a group that the input lacks, and so a note if a plan may expose it.

use std::collections::BTreeSet;

use crate::verify::exposure::inventory::{
    Addressing, GroupMember, Inventory, LaunchTemplate, Launches, TemplateUser, may_be_same_region,
};

/// Joins the planned resources and the prior ones.
pub(super) fn join(inventory: &mut Inventory) {
    let mut existing = Vec::new();
    if let Some(prior) = &mut inventory.prior {
        join_users(prior);
        // Whatever a template launched before the plan is not new.
        add_unseen_users(prior, |_| true);
        existing.extend(prior.launches.templates.iter().map(|template| template.place.clone()));
    }

    join_users(inventory);
    let launches = &inventory.launches;
    let used: Vec<String> =
        launches.users.iter().flat_map(|user| templates_of(launches, user)).map(|one| one.place.clone()).collect();
    // Another stack can use a template only once it exists.
    add_unseen_users(inventory, |one| {
        existing.contains(&one.place) && !one.has_local_user && !used.contains(&one.place)
    });
}

/// Returns the templates that a user may mean. A data source shows a template as it was before the plan, so it counts
/// only if no unit manages one. Names can repeat across accounts, so they count only where an id is lacking.
fn templates_of<'a>(launches: &'a Launches, user: &TemplateUser) -> Vec<&'a LaunchTemplate> {
    let is_named = |template: &&LaunchTemplate| match (&user.template_id, &template.id) {
        (Some(wanted), Some(id)) => wanted == id,
        _ => {
            user.template_name.is_some()
                && user.template_name == template.name
                && may_be_same_region(user.region.as_deref(), template.region.as_deref())
        }
    };
    let (looked_up, managed): (Vec<_>, Vec<_>) =
        launches.templates.iter().filter(is_named).partition(|template| template.is_looked_up);
    if managed.is_empty() { looked_up } else { managed }
}

fn join_users(inventory: &mut Inventory) {
    let Inventory { launches, members, .. } = inventory;
    // An earlier join may have added members for the templates themselves.
    members.retain(|member| !launches.unjoined.contains(&member.place) || member.is_placeholder());

    let mut unjoined = BTreeSet::new();
    for user in &launches.users {
        let unseen;
        let mut templates = templates_of(launches, user);
        if templates.is_empty() {
            // The user's own groups are checked as they are.
            if user.settings.groups != Some(Vec::new()) {
                continue;
            }
            unseen = LaunchTemplate::unseen(user.template_id.as_ref().or(user.template_name.as_ref()));
            templates.push(&unseen);
            unjoined.insert(user.place.clone());
        }
        members.retain(|member| member.place != user.place || member.is_placeholder());
        members.extend(templates.into_iter().flat_map(|template| launched_members(launches, user, template)));
    }
    launches.unjoined = unjoined;
}

fn launched_members(launches: &Launches, user: &TemplateUser, template: &LaunchTemplate) -> Vec<GroupMember> {
    let own = &user.settings;
    let inherited = &template.settings;
    let groups = if own.groups.as_ref().is_some_and(Vec::is_empty) { &inherited.groups } else { &own.groups };
    let subnets = if own.subnets.as_ref().is_some_and(Vec::is_empty) { &inherited.subnets } else { &own.subnets };

    let member = GroupMember { place: user.place.clone(), groups: groups.clone(), ..GroupMember::default() };
    let mut members = super::members::in_subnets(member, subnets.clone());
    for member in &mut members {
        let defaults = member.subnet.as_ref().and_then(|id| launches.subnets.get(id));
        let by_subnet = defaults.map_or(Addressing::Unknown, |subnet| subnet.ipv4);
        member.has_public_ipv4 = own.ipv4.or(inherited.ipv4).unwrap_or(by_subnet).is_public();

        let has_ipv6 =
            own.ipv6 == Addressing::Public || defaults.is_some_and(|subnet| subnet.ipv6 == Addressing::Public);
        member.has_public_ipv6 = if has_ipv6 { Some(true) } else { inherited.ipv6.is_public() };
    }
    members
}

/// Adds a member for the instances that other stacks may launch from each of the selected templates.
fn add_unseen_users(inventory: &mut Inventory, is_selected: impl Fn(&LaunchTemplate) -> bool) {
    let Inventory { launches, members, .. } = inventory;
    for template in launches.templates.iter().filter(|template| !template.is_looked_up && is_selected(template)) {
        if members.iter().any(|member| member.place == template.place && !member.is_placeholder()) {
            continue;
        }
        let ids = template.settings.groups.clone().unwrap_or_else(|| vec![String::new()]);
        members.push(GroupMember {
            place: template.place.clone(),
            // These instances may not exist, so they must not count as members of the real groups.
            groups: Some(ids.iter().map(|id| format!("{id} in another stack")).collect()),
            has_public_ipv4: template.settings.ipv4.and_then(Addressing::is_public),
            has_public_ipv6: template.settings.ipv6.is_public(),
            ..GroupMember::default()
        });
        launches.unjoined.insert(template.place.clone());
    }
}
