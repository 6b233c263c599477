//! Finds and parses the modules of a Terraform configuration, and locates resources in them.
//!
//! Local modules are found by their path, and downloaded ones through the manifest of `terraform init`. Files are read
//! by the caller. A module that differs from the plan's configuration is used for locations only.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use hcl_edit::Span;
use hcl_edit::expr::Expression;
use hcl_edit::structure::{Block, Body};
use serde_json::Value;

use crate::verify::finding::SourceLocation;
use crate::verify::terraform::document::{MAX_DEPTH, ModuleSegment, TerraformJson, TerraformResource, array_items};

/// The most module calls that are followed. A module that calls itself would never end.
const MAX_MODULE_CALLS: usize = 100_000;
/// The most lines of a file that are joined, each at the cost of parsing it again.
const MAX_JOINED_LINES: usize = 64;

/// Access to the files of one Terraform configuration.
pub trait SourceFiles {
    /// Returns the `.tf` and `.tofu` files of a directory relative to the root module, with their `.json` forms. Each
    /// comes with the path to show.
    fn read_module(&self, dir: &Path) -> Vec<(String, String)>;

    /// Returns the content of `.terraform/modules/modules.json`.
    fn read_manifest(&self) -> Option<String>;
}

struct SourceFile {
    path: String,
    /// The offset of each line feed.
    line_ends: Vec<usize>,
}

/// The definitions in one directory.
#[derive(Default)]
pub(super) struct ParsedModule {
    /// Top-level blocks by their type and labels, such as `resource.aws_vpc.main`.
    blocks: BTreeMap<String, (Rc<SourceFile>, Block)>,
    pub(super) locals: BTreeMap<String, Expression>,
    /// Override files change other blocks in ways that are not modelled.
    has_overrides: bool,
}

impl ParsedModule {
    /// Parses a module's files, given as path and text, and adds `path:line` to `unparsed` for each syntax error.
    /// Terraform's override files are not applied; they only set `has_overrides`.
    fn parse(files: Vec<(String, String)>, unparsed: &mut Vec<String>) -> Self {
        let mut module = Self::default();
        for (path, text) in files {
            let is_override = is_override_file(&path);

            // An override file that is JSON, or that has a syntax error, is not read and may change anything.
            if path.ends_with(".json") {
                module.has_overrides |= is_override;
                continue;
            }
            let body = match parse_file(&text) {
                Ok(body) => body,
                Err(line) => {
                    unparsed.push(format!("{path}:{line}"));
                    module.has_overrides |= is_override;
                    continue;
                }
            };

            let file = Rc::new(SourceFile { path, line_ends: text.match_indices('\n').map(|(at, _)| at).collect() });
            for block in body.into_blocks() {
                if is_override {
                    // Provider and Terraform settings are never evaluated, so overriding them does no harm.
                    let is_settings = block.has_ident("provider") || block.has_ident("terraform");
                    module.has_overrides |= !is_settings;
                } else {
                    module.add_block(&file, block);
                }
            }
        }

        module
    }

    /// Stores the attributes of a `locals` block by name, and any other block by its type and labels.
    fn add_block(&mut self, file: &Rc<SourceFile>, block: Block) {
        if block.has_ident("locals") {
            for attribute in block.body.into_attributes() {
                self.locals.insert(attribute.key.as_str().to_owned(), attribute.value);
            }
        } else {
            let block_type = block.ident.as_str().to_owned();
            let key = block.labels.iter().fold(block_type, |key, label| key + "." + label.as_str());
            self.blocks.insert(key, (Rc::clone(file), block));
        }
    }

    pub(super) fn block(&self, key: &str) -> Option<&Block> {
        self.blocks.get(key).map(|(_, block)| block)
    }

    /// The blocks of one type, by their labels.
    fn blocks_of(&self, kind: &str) -> impl Iterator<Item = (&str, &Block)> {
        let prefix = format!("{kind}.");
        let from = self.blocks.range(prefix.clone()..);
        from.map_while(move |(key, (_, block))| Some((key.strip_prefix(&prefix)?, block)))
    }

    /// Locates a block, or an offset in its file.
    fn locate(&self, key: &str, offset: Option<usize>) -> Option<SourceLocation> {
        let (file, block) = self.blocks.get(key)?;
        let offset = offset.or_else(|| Some(block.ident.span()?.start))?;
        Some(SourceLocation { file: file.path.clone(), line: file.line_ends.partition_point(|end| *end < offset) + 1 })
    }

    /// Whether the plan's configuration has every resource and module call of these files.
    fn is_part_of(&self, configuration: &Value) -> bool {
        let planned: BTreeSet<(&str, &str)> = array_items(configuration, "resources")
            .filter_map(|one| one["type"].as_str().zip(one["name"].as_str()))
            .collect();
        self.blocks_of("resource").all(|(name, _)| name.split_once('.').is_some_and(|name| planned.contains(&name)))
            && self.blocks_of("module").all(|(name, _)| configuration["module_calls"].get(name).is_some())
    }
}

fn is_override_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default().trim_end_matches(".json");
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    stem == "override" || stem.ends_with("_override")
}

/// Keeps the files, given as path and text, that the plan was made from. Terraform ignores `main.tofu`, and OpenTofu
/// reads it instead of `main.tf`. A directory with only `.tofu` files is always read as OpenTofu would.
fn select_files(mut files: Vec<(String, String)>, is_from_terraform: bool) -> Vec<(String, String)> {
    let shadowed: BTreeSet<String> = files.iter().filter_map(|(path, _)| shadowed_tf_name(path)).collect();

    let tofu_file_count = shadowed.len();
    let has_tf_files = tofu_file_count < files.len();
    if is_from_terraform && has_tf_files {
        files.retain(|(path, _)| shadowed_tf_name(path).is_none());
    } else {
        files.retain(|(path, _)| !shadowed.contains(path.rsplit('/').next().unwrap_or_default()));
    }
    files
}

/// Returns the name of the file that a `.tofu` file replaces: `main.tf` for `dir/main.tofu`, and `main.tf.json` for
/// `dir/main.tofu.json`. Returns `None` for any other file.
fn shadowed_tf_name(path: &str) -> Option<String> {
    let name = path.rsplit('/').next()?;
    match name.strip_suffix(".tofu.json") {
        Some(stem) => Some(format!("{stem}.tf.json")),
        None => name.strip_suffix(".tofu").map(|stem| format!("{stem}.tf")),
    }
}

/// Parses a file, or returns the line of the error.
///
/// hcl-edit refuses a line break beside an operator in `{ for ... }`, which Terraform allows and widely used modules
/// have. Such a break is replaced by a space, so all offsets stay the same.
pub(super) fn parse_file(original: &str) -> Result<Body, usize> {
    let mut text = original.to_owned();
    let mut error_offset = 0;
    for _ in 0..MAX_JOINED_LINES {
        match hcl_edit::parser::parse_body(&text) {
            Ok(body) => return Ok(body),
            Err(error) => error_offset = text.floor_char_boundary(error.location().offset()),
        }
        let break_before_error = text[..error_offset].rfind('\n');
        let break_after_error = text[error_offset..].find('\n').map(|distance| error_offset + distance);
        let mut adjacent_breaks = break_before_error.into_iter().chain(break_after_error);
        let Some(line_end) = adjacent_breaks.find(|line_end| can_join_lines(&text, *line_end)) else { break };
        text.replace_range(line_end..=line_end, " ");
    }
    Err(original[..error_offset].matches('\n').count() + 1)
}

/// Returns the directory of each downloaded module by its key. Without a readable manifest, none counts as downloaded.
fn downloaded_dirs(files: &dyn SourceFiles) -> BTreeMap<String, PathBuf> {
    let manifest: Value = files.read_manifest().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
    array_items(&manifest, "Modules")
        .filter_map(|entry| Some((entry["Key"].as_str()?.to_owned(), PathBuf::from(entry["Dir"].as_str()?))))
        .collect()
}

/// Whether the line break at offset `line_end` is beside an operator, and can be replaced by a space.
fn can_join_lines(text: &str, line_end: usize) -> bool {
    const OPERATORS: [char; 5] = ['?', ':', '&', '|', '+'];
    let line = text[..line_end].rsplit('\n').next().unwrap_or_default();
    let has_operator = line.trim_end().ends_with(OPERATORS) || text[line_end..].trim_start().starts_with(OPERATORS);
    // A comment would swallow the next line.
    has_operator && !line.contains('#') && !line.contains("//")
}

/// A module at one place in the tree of calls.
struct CalledModule {
    parsed: Rc<ParsedModule>,
    can_be_evaluated: bool,
    /// The call in the user's own files, if the module was downloaded.
    remote_call: Option<SourceLocation>,
}

/// A module call whose files are still to be read.
struct PendingModule<'a> {
    key: String,
    /// `None` if the module has not been downloaded.
    dir: Option<PathBuf>,
    remote_call: Option<SourceLocation>,
    configuration: Option<&'a Value>,
}

impl PendingModule<'_> {
    /// Returns the modules that this one calls. `parsed` holds its own definitions.
    fn children(&self, parsed: &ParsedModule, downloaded: &BTreeMap<String, PathBuf>) -> Vec<Self> {
        let Self { key, dir, remote_call, .. } = self;
        let mut children = Vec::new();
        for (name, block) in parsed.blocks_of("module") {
            let child_key = if key.is_empty() { name.to_owned() } else { format!("{key}.{name}") };
            let path = block.body.get_attribute("source").and_then(|entry| entry.value.as_str()).unwrap_or_default();
            let is_local = path.starts_with("./") || path.starts_with("../");
            // Findings in a downloaded module point at the outermost remote call, which is in the user's files.
            let (dir, call) = if is_local {
                (dir.as_ref().map(|dir| dir.join(path)), None)
            } else {
                (downloaded.get(&child_key).cloned(), parsed.locate(&format!("module.{name}"), None))
            };
            let configuration = self.configuration.map(|module| &module["module_calls"][name]["module"]);
            children.push(Self { key: child_key, dir, remote_call: remote_call.clone().or(call), configuration });
        }
        children
    }
}

/// The modules of a configuration.
pub(in crate::verify::terraform) struct TerraformSource {
    /// Modules by the names of their calls, such as `network.subnets`. The root has the empty name.
    modules: BTreeMap<String, CalledModule>,
    /// One sentence for each part that cannot be used.
    pub(in crate::verify::terraform) notes: Vec<String>,
    unparsed: Vec<String>,
}

impl TerraformSource {
    /// Reads the first configuration that is the plan's own, or else the first that defines one of its resources.
    ///
    /// `unparsed` gets the syntax errors of that one. If none fits, it gets those of all, since they may be the reason.
    pub(in crate::verify::terraform) fn choose(
        candidates: &[&dyn SourceFiles],
        document: &TerraformJson,
        unparsed: &mut Vec<String>,
    ) -> Option<Self> {
        let mut chosen = None;
        for files in candidates {
            let source = Self::load(*files, document);
            // A plan without resources rules out no candidate.
            let is_related =
                document.items.is_empty() || document.items.iter().any(|item| source.locate(item, None).is_some());
            if !is_related {
                unparsed.extend(source.unparsed);
            } else if source.is_same_as(document) {
                chosen = Some(source);
                break;
            } else {
                chosen.get_or_insert(source);
            }
        }
        if let Some(source) = &chosen {
            unparsed.clone_from(&source.unparsed);
        }
        unparsed.dedup();
        chosen
    }

    /// Whether the root module has exactly the blocks of the plan's configuration. A state has none.
    fn is_same_as(&self, document: &TerraformJson) -> bool {
        let Some(root) = &document.configuration else { return true };
        let blocks = array_items(root, "resources").filter(|one| one["mode"] == "managed").count()
            + root["module_calls"].as_object().map_or(0, serde_json::Map::len);
        self.module(&[]).is_some_and(|own| own.blocks_of("resource").chain(own.blocks_of("module")).count() == blocks)
    }

    /// Parses the root module and all modules that it calls. A module's key joins the names of the calls that lead to
    /// it, as in `network.subnets`, and is empty for the root.
    fn load(files: &dyn SourceFiles, document: &TerraformJson) -> Self {
        let downloaded = downloaded_dirs(files);

        let mut source = Self { modules: BTreeMap::new(), notes: Vec::new(), unparsed: Vec::new() };
        let mut by_dir: BTreeMap<Option<PathBuf>, Rc<ParsedModule>> = BTreeMap::new();
        let mut pending = vec![PendingModule {
            key: String::new(),
            dir: Some(PathBuf::new()),
            remote_call: None,
            configuration: document.configuration.as_ref(),
        }];
        while let Some(module) = pending.pop() {
            let depth = module.key.matches('.').count();
            if source.modules.len() >= MAX_MODULE_CALLS || depth > MAX_DEPTH {
                break;
            }

            // A directory is parsed once, however many calls use it.
            let parsed = Rc::clone(by_dir.entry(module.dir.clone()).or_insert_with(|| {
                let found = module.dir.iter().flat_map(|dir| files.read_module(dir)).collect();
                Rc::new(ParsedModule::parse(select_files(found, document.is_from_terraform), &mut source.unparsed))
            }));

            pending.extend(module.children(&parsed, &downloaded));
            source.add_module(module, parsed);
        }

        source
    }

    /// Stores a module, with a note if its source cannot be evaluated.
    fn add_module(&mut self, module: PendingModule<'_>, parsed: Rc<ParsedModule>) {
        let PendingModule { key, remote_call, configuration, .. } = module;
        let can_be_evaluated = !parsed.has_overrides && configuration.is_none_or(|planned| parsed.is_part_of(planned));
        if !can_be_evaluated {
            let name = if key.is_empty() { "the root module".to_owned() } else { format!("module {key}") };
            self.notes.push(format!(
                "the source of {name} differs from the plan or has overrides, so it is used only for locations"
            ));
        }
        self.modules.insert(key, CalledModule { parsed, can_be_evaluated, remote_call });
    }

    fn called(&self, path: &[ModuleSegment]) -> Option<&CalledModule> {
        self.modules.get(&path.iter().map(|step| step.name.as_str()).collect::<Vec<_>>().join("."))
    }

    /// The definitions of a module, if they can be trusted to be those of the plan.
    pub(super) fn module(&self, path: &[ModuleSegment]) -> Option<&ParsedModule> {
        self.called(path).filter(|module| module.can_be_evaluated).map(|module| &*module.parsed)
    }

    /// The offset of a resource's attribute in its file.
    pub(in crate::verify::terraform) fn attribute_offset(&self, item: &TerraformResource, name: &str) -> Option<usize> {
        let block = self.called(&item.modules)?.parsed.block(&format!("resource.{}.{}", item.kind, item.name))?;
        Some(block.body.get_attribute(name)?.key.span()?.start)
    }

    /// Locates a resource, or an offset in it. A resource of a downloaded module is located at the module's call.
    pub(in crate::verify::terraform) fn locate(
        &self,
        item: &TerraformResource,
        offset: Option<usize>,
    ) -> Option<SourceLocation> {
        let outermost_remote_call =
            (1..=item.modules.len()).find_map(|depth| self.called(&item.modules[..depth])?.remote_call.clone());
        if outermost_remote_call.is_some() {
            return outermost_remote_call;
        }

        let module = self.called(&item.modules)?;
        module.parsed.locate(&format!("resource.{}.{}", item.kind, item.name), offset)
    }
}
