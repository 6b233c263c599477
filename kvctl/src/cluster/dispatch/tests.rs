//! Checks every combination of the inputs of selection against its rules.
//!
//! The rules are stated here without the code that they check. `cases` makes the combinations.

mod cases;

use std::collections::{HashMap, HashSet};

use self::cases::{Case, Chosen, Invoker, Machine, all_cases, provider_of, token_apply_cases};

/// One suggested command for each way in which commands take their cluster.
const HINTS: &str = "kvctl cluster up\nkvctl cluster down --delete-data\nkvctl verify --fix\nkvctl restore undo.jsonl";

/// Returns the cluster that the user has named.
fn named_cluster(case: &Case) -> Option<&'static str> {
    case.name.or(case.file.map(|file| file.cluster)).or(case.context_flag).or(case.context_variable)
}

#[test]
fn a_command_changes_only_the_named_cluster_and_takes_no_other_context() {
    let cases = all_cases();
    for machine in Machine::all() {
        for case in &cases {
            let chosen = machine.choose(case);
            let check = |holds: bool, rule: &str| assert!(holds, "{rule}: {case} with {machine} chose {chosen:?}");
            let names_directly = case.name.is_some() || case.file.is_some();
            let has_endpoint = case.has_endpoint_flag || (case.has_endpoint_variable && case.context_flag.is_none());

            match &chosen {
                Chosen::Endpoint => check(has_endpoint && !names_directly, "the endpoint was overridden"),
                Chosen::Cluster { name, provider } => {
                    check(named_cluster(case).is_none_or(|named| named == name), "another cluster was named");
                    check(case.file.is_none_or(|file| file.cluster == name && file.provider == *provider), "the file");
                    // A command that needs a provider later refuses a remote cluster.
                    let has_right_provider = case.requested_provider().is_none_or(|wanted| wanted == *provider);
                    check(has_right_provider || *provider == "remote", "another provider was requested");
                    check(!has_endpoint || names_directly || case.requested_provider().is_some(), "the endpoint");

                    let takes_context = machine.has_context(name) && provider_of(name) != Some(provider);
                    check(!(case.command.may_create && takes_context), "the context is another cluster's");
                }
                Chosen::Refused => {}
            }
        }
    }
}

#[test]
fn a_command_with_one_clear_meaning_is_not_refused() {
    let cases = all_cases();
    for machine in Machine::all() {
        for case in &cases {
            if let Some(expected) = clear_meaning(&machine, case) {
                assert_eq!(machine.choose(case), expected, "{case} with {machine}");
            }
        }
    }
}

/// Returns what the manual promises for a case whose inputs agree.
fn clear_meaning(machine: &Machine, case: &Case) -> Option<Chosen> {
    let requested = case.requested_provider();
    let has_endpoint = case.has_endpoint_flag || (case.has_endpoint_variable && case.context_flag.is_none());
    if let Some(file) = case.file {
        let agrees = case.name.is_none_or(|name| name == file.cluster)
            && requested.is_none_or(|provider| provider == file.provider)
            && provider_of(file.cluster).is_none_or(|provider| provider == file.provider);
        return agrees.then(|| Chosen::cluster(file.cluster, file.provider));
    }
    if case.has_endpoint_flag || (has_endpoint && case.name.is_none()) {
        return (case.name.is_none() && requested.is_none()).then_some(Chosen::Endpoint);
    }

    let name = named_cluster(case).or(machine.current).filter(|name| machine.has_context(name))?;
    let provider = provider_of(name)?;
    match requested {
        None => Some(Chosen::cluster(name, provider)),
        Some(requested) if requested == provider => Some(Chosen::cluster(name, provider)),
        Some(_) if named_cluster(case).is_some() => None,
        // The current context is for another provider.
        Some("aws") => Some(Chosen::cluster("kvstore-dev", "aws")),
        Some("local") if provider != "remote" || case.command.may_create => Some(Chosen::cluster("local", "local")),
        Some(_) => None,
    }
}

#[test]
fn token_apply_changes_the_cluster_of_its_file_or_an_endpoint() {
    let cases = token_apply_cases();
    for machine in Machine::all() {
        for case in &cases {
            let file = case.file.expect("the command needs one");
            let known_as = provider_of(file.cluster).filter(|_| machine.has_context(file.cluster));
            let has_endpoint_variable = case.has_endpoint_variable && case.context_flag.is_none();
            let names_no_other = case.context_flag.or(case.context_variable).is_none_or(|name| name == file.cluster);

            let chosen = machine.choose(case);
            let is_right = match known_as {
                _ if case.has_endpoint_flag => chosen == Chosen::Endpoint,
                Some(provider) if provider == file.provider => chosen == Chosen::cluster(file.cluster, provider),
                _ if has_endpoint_variable => chosen == Chosen::Endpoint,
                Some("remote") if names_no_other => chosen == Chosen::cluster(file.cluster, "remote"),
                _ => [Chosen::Refused, Chosen::cluster(file.cluster, file.provider)].contains(&chosen),
            };
            assert!(is_right, "{case} with {machine} chose {chosen:?}");
        }
    }
}

#[test]
#[ignore = "deep: commands"]
fn a_hint_selects_the_same_cluster_in_the_same_environment() {
    let mut invoker = Invoker::new();
    let cases = all_cases();
    for machine in Machine::all() {
        let mut situations = HashSet::new();
        let mut pasted = HashMap::new();
        for case in &cases {
            // Parsing is slow, so only one case runs for each combination of what a hint can depend on.
            let chosen = machine.choose(case);
            let shell = (case.context_variable, case.has_endpoint_variable);
            let spec_option = case.file.map(|_| "file").or(case.provider.map(|_| "provider"));
            let flags = (case.context_flag.is_some(), case.has_endpoint_flag, spec_option);
            if chosen == Chosen::Refused || !situations.insert((shell, flags, chosen.clone())) {
                continue;
            }

            let (invoked, session) = invoker.run(&machine, case, &case.command_line(machine.dir()));
            // An endpoint also needs the named context to exist.
            if chosen == Chosen::Endpoint && invoked == Chosen::Refused {
                continue;
            }
            assert_eq!(invoked, chosen, "{case} with {machine}");
            if let Chosen::Cluster { name, .. } = &chosen {
                session.ui.caller.set_cluster(name);
            }

            for hint in session.ui.caller.complete(HINTS).lines().filter(|hint| applies(hint, &machine, &chosen)) {
                let reached = pasted.entry((shell, hint.to_owned()));
                let reached = reached.or_insert_with(|| invoker.run(&machine, case, hint).0);
                assert_eq!(*reached, chosen, "{case} with {machine} suggests {hint}");
            }
        }
        assert!(pasted.len() > 100, "{machine}: only {} hints were checked", pasted.len());
    }
}

/// Whether a message about this cluster could suggest the command.
fn applies(hint: &str, machine: &Machine, chosen: &Chosen) -> bool {
    let Chosen::Cluster { name, provider } = chosen else { return true };
    if machine.has_context(name) {
        // A cluster whose name belongs to another one can only be removed.
        return provider_of(name) == Some(provider) || hint.contains(" cluster down");
    }
    // Commands on keys need a context. Only the default cluster in AWS is known without a file or saved state.
    let is_described = *provider != "aws" || name == "kvstore-dev" || hint.contains(" --file ");
    hint.contains(" cluster ") || (hint.contains(" verify ") && is_described)
}
