//! Tests of the rule that keeps `up` within a reviewed plan, and of the Markdown.

use infra::plan::Risk;

use super::cluster_plan::CostChange;
use super::{Action, Change, ClusterPlan, HazardKind, PlanBasis, Subject, markdown, specification};

const ACTIONS: [Action; 10] = {
    use Action::{Create, Delete, Finish, Forget, Import, Replace, Restart, Start, Update, Wait};
    [Create, Update, Replace, Delete, Import, Forget, Start, Restart, Finish, Wait]
};

/// Every change of one thing with at most one value, which is absent or one of two on each side.
fn all_changes() -> Vec<Change> {
    let values = [None, Some("1"), Some("2")];
    let mut changes = Vec::new();
    for action in ACTIONS {
        for risk in [Risk::Safe, Risk::Disruptive, Risk::Destructive] {
            let change = Change::new(Subject::Resource, action, "thing").with_risk(risk);
            let pairs = values.into_iter().flat_map(|before| values.map(|after| (before, after)));
            changes.extend(pairs.map(|(before, after)| change.clone().with_value("value", before, after)));
            changes.push(change);
        }
    }
    changes
}

#[test]
fn reviewed_change_permits_no_other_thing_value_or_greater_loss() {
    let changes = all_changes();
    for (reviewed, change) in changes.iter().flat_map(|reviewed| changes.iter().map(move |change| (reviewed, change))) {
        let permits = |change: &Change, is_resuming| change.is_within(std::slice::from_ref(reviewed), is_resuming);
        let context = format!("{reviewed:?}\n{change:?}");
        assert!(permits(reviewed, false) && (!permits(change, false) || permits(change, true)), "{context}");
        if matches!(change.action, Action::Wait | Action::Finish) {
            continue;
        }

        let has_same_values = change.attributes.is_empty() || change.attributes == reviewed.attributes;
        let is_same = change.action == reviewed.action && has_same_values && change.risk <= reviewed.risk;
        assert_eq!(permits(change, false), is_same, "{context}");

        assert!(!permits(&Change { name: "other".to_owned(), ..change.clone() }, true), "{context}");
        assert!(!permits(&Change { subject: Subject::Node, ..change.clone() }, true), "{context}");
        if permits(change, true) && change.risk == Risk::Destructive {
            let removes_other =
                change.attributes.iter().any(|it| it.after.is_none() && !reviewed.attributes.contains(it));
            assert!(reviewed.risk == Risk::Destructive && !removes_other, "{context}");
        }
    }
}

#[test]
fn resumed_plan_finishes_only_what_it_can_have_begun() {
    let finish = |subject| Change::new(subject, Action::Finish, "unfinished work");
    let permitted = |subject, action| {
        let reviewed = [Change::new(subject, action, "thing")];
        let unfinished = [Subject::Resource, Subject::Node, Subject::Data, Subject::Setting, Subject::Secrets];
        assert!(unfinished.iter().all(|subject| !finish(*subject).is_within(&reviewed, false)));
        Vec::from_iter(unfinished.into_iter().filter(|subject| finish(*subject).is_within(&reviewed, true)))
    };

    assert_eq!(permitted(Subject::Protection, Action::Update), []);
    assert_eq!(permitted(Subject::Resource, Action::Update), []);
    assert_eq!(permitted(Subject::Resource, Action::Create), [Subject::Resource]);
    assert_eq!(permitted(Subject::Token, Action::Update), [Subject::Secrets]);
    assert_eq!(permitted(Subject::Setting, Action::Update), [Subject::Setting]);
    assert_eq!(permitted(Subject::Node, Action::Replace), [Subject::Node, Subject::Secrets]);
}

#[test]
fn specifications_differ_in_their_keys_but_not_in_paths_of_this_machine() {
    let before = "profile: ann\nprometheus: /ann/bin\nzones: [{name: a, nodes: 1}]\ncidrs: [a]\nold: 1";
    let after =
        "profile: bob\nprometheus: /bob/bin\nzones: [{name: a, nodes: 2}]\ncidrs: [a, b]\ntags: {Team: \"x\\ny\"}";
    insta::assert_snapshot!(specification::compare(before, after), @r"
    spec     update cluster.yaml
               cidrs: [a] -> [a, b]
               old: 1 -> (not set)
               tags.Team: (not set) -> x\ny
               zones[0].nodes: 1 -> 2
    ");
    assert_eq!(
        specification::compare(before, "profile: ann").attributes.iter().filter(|it| it.name == "prometheus").count(),
        1
    );
}

fn plan_with_text(text: &str, count: usize) -> ClusterPlan {
    let mut plan = ClusterPlan::new(text, PlanBasis { location: Some(text.to_owned()), ..PlanBasis::default() });
    plan.cost = Some(CostChange { before: 100.0, after: 250.0, unpriced: vec![text.to_owned()] });
    for _ in 0..count {
        let change = Change::new(Subject::Resource, Action::Update, text).with_detail(text);
        plan.add(change.with_value(text, Some(text), Some(text)));
        plan.add_unknown(Subject::Token, text);
        plan.add_note(text);
        plan.blockers.push(text.to_owned());
        [HazardKind::WiderRights, HazardKind::OpenedPort, HazardKind::Outage, HazardKind::DataLoss]
            .into_iter()
            .for_each(|kind| plan.add_hazard(kind, text));
    }
    plan
}

#[test]
fn users_text_adds_no_markup() {
    let markup = |text: &str| {
        let rendered = markdown::render(&plan_with_text(text, 1));
        let unescaped =
            rendered.split('\\').enumerate().map(|(index, part)| &part[usize::from(index > 0 && !part.is_empty())..]);
        unescaped.collect::<String>().chars().filter(|letter| "<>|`*[]\n".contains(*letter)).collect::<String>()
    };
    for text in
        ["</details><script>", "a | b", "`x` **y**", "[link](https://example.com)", "a\n\n### no changes", "@team"]
    {
        assert_eq!(markup(text), markup("plain"), "{text}");
    }
    let rendered = markdown::render(&plan_with_text("@team https://example.com", 1));
    assert!(!rendered.contains("@team") && !rendered.contains("https://"), "{rendered}");
}

#[test]
fn comment_fits_github_and_keeps_its_order() {
    for (text, count) in [("x".repeat(40), 1), ("x".repeat(40), 3_000), ("<".repeat(250), 300)] {
        let rendered = markdown::render(&plan_with_text(&text, count));
        assert!(rendered.chars().count() <= 65_536, "{}", rendered.len());
        let headings = [
            "cannot be applied",
            "Deleted data",
            "Outages",
            "Newly opened ports",
            "widened rights",
            "+150 USD",
            "<details>",
            "</details>",
        ];
        assert!(headings.map(|heading| rendered.find(heading).expect(heading)).is_sorted(), "{rendered}");
    }
}

#[test]
fn long_values_show_where_they_differ() {
    for equal in [0, 99, 101, 199, 200, 5_000] {
        let [before, after] = ["old", "new"].map(|word| format!("{}{word}{}", "é".repeat(equal), "z".repeat(500)));
        let mut plan = ClusterPlan::default();
        plan.add(Change::new(Subject::Resource, Action::Update, "role").with_value(
            "policy",
            Some(&before),
            Some(&after),
        ));

        let rendered = markdown::render(&plan);
        assert!(rendered.contains("oldz") && rendered.contains("newz") && rendered.len() < 1_500, "{rendered}");
    }
}
