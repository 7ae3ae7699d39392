//! The verbs of `skcli context`. They change only the file of their caller.

use serde_json::{Value, json};

use crate::args::remote::{ContextVerb, Destination};
use crate::failure::Failure;
use crate::output::Output;
use crate::remote::contexts::Contexts;
use crate::remote::{Console, why_local};

pub(crate) fn run(
    verb: &ContextVerb,
    wanted: &Destination,
    output: &Output,
) -> Result<u8, Failure> {
    let mut all = Contexts::load()?;
    let done = match verb {
        ContextVerb::List => return list(&all, output),
        ContextVerb::Add { name } => {
            if all.contexts.contains_key(name) {
                let next = format!("skcli context remove {name}");
                return Err(Failure::usage(
                    format!("the context {name} already exists"),
                    &next,
                ));
            }
            let console = Console::given(wanted)?;
            let done = format!("the context {name} points to {}", console.url);
            all.contexts.insert(name.clone(), console);
            done
        }
        ContextVerb::Use { name: None, .. } => {
            all.current = None;
            "commands go to the daemon of this machine".to_owned()
        }
        ContextVerb::Use {
            name: Some(name), ..
        } => {
            let done = format!("commands go to {}", all.get(name)?.url);
            if let Some(why) = why_local() {
                let what = format!("no current context applies here, because {why}");
                return Err(Failure::usage(
                    what,
                    format!("skcli --context {name} status"),
                ));
            }
            all.current = Some(name.clone());
            done
        }
        ContextVerb::Remove { name } => {
            all.get(name)?;
            all.contexts.remove(name);
            all.current.take_if(|current| current.as_str() == name);
            format!("the context {name} is removed")
        }
    };
    all.save()?;
    output.answer(|| json!({ "lines": [done] }), || format!("done: {done}\n"))
}

fn list(all: &Contexts, output: &Output) -> Result<u8, Failure> {
    let current = all.current.as_ref().filter(|_| why_local().is_none());
    let width = all.contexts.keys().map(String::len).max().unwrap_or(0);
    let (mut rows, mut text) = (Vec::<Value>::new(), String::new());
    for (name, console) in &all.contexts {
        let is_current = current == Some(name);
        rows.push(json!({ "name": name, "url": console.url, "current": is_current }));
        let mark = if is_current { '*' } else { ' ' };
        text.push_str(&format!("{mark} {name:width$}  {}\n", console.url));
    }
    output.answer(|| json!({ "contexts": rows }), || text)
}
