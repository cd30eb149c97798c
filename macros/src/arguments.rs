//! The arguments of `#[remote(..)]`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{
    parse::{Parse, ParseStream},
    punctuated::Punctuated,
    Error, Expr, ExprLit, Ident, Lit, LitInt, Result, Token, Type,
};

/// Options that are allowed on functions: those of the generated `options()`.
pub(crate) const OF_FUNCTIONS: &[&str] = &[
    "num_cpus",
    "num_gpus",
    "memory",
    "resource",
    "name",
    "max_retries",
    "retry_exceptions",
    "scheduling_strategy",
    "label_selector",
    "fallback",
    "backpressure",
    "repeatable",
    "env_var",
    "capture_child_tasks",
    "max_calls",
    "time_limit",
    "for_types",
    "fallible",
];

/// Options that are allowed on methods, besides `num_returns`.
pub(crate) const OF_METHODS: &[&str] = &[
    "concurrency_group",
    "inline",
    "event",
    "max_task_retries",
    "retry_exceptions",
    "fallible",
    "max_attempts",
    "backoff",
    "time_limit",
    "ordered",
];

/// Options that only methods of durable entities have.
pub(crate) const OF_DURABLE_METHODS: &[&str] = &["max_attempts", "backoff", "time_limit", "ordered"];

/// Options that are allowed on `impl` blocks.
pub(crate) const OF_BLOCKS: &[&str] = &["extends", "for_types"];

/// Actor options that are also allowed on entities. These options apply to each activation.
pub(crate) const OF_ACTIVATIONS: &[&str] = &["max_concurrency", "concurrency_group", "max_pending_calls"];

/// Options of entities only, besides `entity` and `durable`.
pub(crate) const OF_ENTITIES: &[&str] = &["idle_timeout", "entity_name"];

/// Options of durable entities only.
pub(crate) const OF_DURABLE: &[&str] =
    &["version", "upcast", "upcast_event", "atomic", "table", "keep_events", "set_aside_retention"];

/// Options without a value.
const FLAGS: &[&str] =
    &["entity", "durable", "movable", "inline", "event", "extends", "arbiter", "fallible", "workflow", "keep_events"];

/// Options that take a `bool`. Without a value, they are `true`.
const SWITCHES: &[&str] = &["atomic", "ordered"];

/// Options that are allowed on types: those of the generated `options()`.
pub(crate) const OF_ACTORS: &[&str] = &[
    "num_cpus",
    "num_gpus",
    "memory",
    "resource",
    "name",
    "namespace",
    "get_if_exists",
    "lifetime",
    "max_restarts",
    "restart_window",
    "restart_policy",
    "backoff",
    "max_task_retries",
    "max_concurrency",
    "concurrency_group",
    "max_pending_calls",
    "overflow",
    "scheduling_strategy",
    "label_selector",
    "fallback",
    "checkpoint_every",
    "replay_calls",
    "env_var",
    "capture_child_tasks",
    "share_process",
    "in_process",
];

struct Setting {
    name: Ident,
    values: Punctuated<Expr, Token![,]>,
}

impl Setting {
    fn is_among(&self, options: &[&str]) -> bool {
        options.iter().any(|option| self.name == option)
    }
}

/// The arguments of the attribute.
#[derive(Default)]
pub(crate) struct Arguments {
    /// The name of the option `num_returns`, if `num_returns = 1` is given.
    single: Option<Ident>,
    settings: Vec<Setting>,
    /// The types of `for_types`.
    pub(crate) types: Vec<Type>,
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let mut single = None;
        let mut settings = Vec::new();
        let mut types = Vec::new();
        while !input.is_empty() {
            let name: Ident = input.parse()?;
            if name == "num_returns" {
                input.parse::<Token![=]>()?;
                let count: LitInt = input.parse()?;
                let returns: usize = count.base10_parse()?;
                if returns != 1 {
                    let hint = "1 keeps a tuple in one object; to split a vector, call `.options().num_returns(n)`";
                    return Err(Error::new_spanned(count, hint));
                }
                single = Some(name);
            } else if FLAGS.iter().any(|flag| name == flag) {
                settings.push(Setting { name, values: Punctuated::new() });
            } else if SWITCHES.iter().any(|switch| name == switch) && !input.peek(Token![=]) {
                let value: Expr = syn::parse_quote!(true);
                settings.push(Setting { name, values: Punctuated::from_iter([value]) });
            } else if name == "for_types" {
                let content;
                syn::parenthesized!(content in input);
                let listed = Punctuated::<Type, Token![,]>::parse_terminated(&content)?;
                types.extend(listed);
                settings.push(Setting { name, values: Punctuated::new() });
            } else if input.peek(syn::token::Paren) {
                let content;
                syn::parenthesized!(content in input);
                let values = Punctuated::parse_terminated(&content)?;
                settings.push(Setting { name, values });
            } else {
                input.parse::<Token![=]>()?;
                let value: Expr = input.parse()?;
                settings.push(Setting { name, values: Punctuated::from_iter([value]) });
            }
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }
        Ok(Self { single, settings, types })
    }
}

impl Arguments {
    /// Whether a tuple is returned as one object.
    pub(crate) fn single(&self) -> bool {
        self.single.is_some()
    }

    /// Each entry of `for_types`, as a pair: the aliases that bind `params` to the entry's types, and those types as text.
    pub(crate) fn instances(&self, params: &[&Ident]) -> Result<Vec<(TokenStream, String)>> {
        let mut instances = Vec::new();
        for listed in &self.types {
            let types: Vec<&Type> = if params.len() == 1 {
                vec![listed]
            } else {
                match listed {
                    Type::Tuple(tuple) if tuple.elems.len() == params.len() => tuple.elems.iter().collect(),
                    _ => return Err(Error::new_spanned(listed, format!("expected a tuple of {} types", params.len()))),
                }
            };
            let aliases = quote!(#(type #params = #types;)*);
            let shown = quote!(<#(#types),*>).to_string().replace(' ', "");
            instances.push((aliases, shown));
        }
        Ok(instances)
    }

    /// The return type. With the option `fallible`, an alias of a `Result` is rewritten in the form `Result<T, _>`.
    pub(crate) fn resolved(&self, output: &syn::ReturnType) -> syn::ReturnType {
        let syn::ReturnType::Type(_, declared) = output else { return output.clone() };
        let is_alias = self.find("fallible").is_some() && crate::signature::inside_result(declared).is_none();
        if !is_alias {
            return output.clone();
        }
        // The `Item` of a `Result<T, E>` is `T`.
        syn::parse_quote!(-> Result<<#declared as ::std::iter::IntoIterator>::Item, _>)
    }

    /// The name of an option, if it is given.
    pub(crate) fn find(&self, option: &str) -> Option<&Ident> {
        self.settings.iter().map(|setting| &setting.name).find(|name| *name == option)
    }

    /// The value of an option, if it is given.
    pub(crate) fn value(&self, option: &str) -> Option<&Expr> {
        let setting = self.settings.iter().find(|setting| setting.name == option)?;
        setting.values.first()
    }

    /// The setter calls for the given options that are listed in `chosen`.
    pub(crate) fn calls_of(&self, chosen: &[&str]) -> TokenStream {
        let settings = self.settings.iter().filter(|setting| setting.is_among(chosen));
        settings.map(|Setting { name, values }| quote_spanned!(name.span()=> .#name(#values))).collect()
    }

    /// The text that an option is set to.
    pub(crate) fn text(&self, option: &str) -> Result<Option<String>> {
        let Some(Setting { name, values }) = self.settings.iter().find(|setting| setting.name == option) else {
            return Ok(None);
        };
        match values.first() {
            Some(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) if values.len() == 1 => Ok(Some(text.value())),
            _ => Err(Error::new_spanned(name, "its value is a string literal")),
        }
    }

    /// Refuses `num_returns`, which is only for functions and methods.
    pub(crate) fn without_num_returns(&self) -> Result<()> {
        match &self.single {
            Some(name) => Err(Error::new_spanned(name, "num_returns is for functions and methods")),
            None => Ok(()),
        }
    }

    /// Refuses an option that is not in `known`.
    pub(crate) fn refuse_unknown(&self, known: &[&str]) -> Result<()> {
        if let Some(unknown) =
            self.settings.iter().find(|setting| !setting.is_among(known) && !setting.is_among(&[crate::paths::OPTION]))
        {
            return Err(Error::new_spanned(&unknown.name, format!("unknown option; known here: {}", known.join(", "))));
        }
        Ok(())
    }

    /// The calls that set the options, to be appended to `options()`. `None` if there are none. Refuses an option that is not in `known`.
    pub(crate) fn calls(&self, known: &[&str]) -> Result<Option<TokenStream>> {
        self.refuse_unknown(known)?;
        let with_setter: Vec<_> =
            known.iter().copied().filter(|name| !["for_types", "fallible"].contains(name)).collect();
        let calls = self.calls_of(&with_setter);
        if calls.is_empty() {
            return Ok(None);
        }
        Ok(Some(calls))
    }
}
