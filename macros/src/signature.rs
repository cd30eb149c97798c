//! Analyses signatures of functions and methods: arguments, and the kind of result.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{
    spanned::Spanned, Error, FnArg, GenericArgument, GenericParam, Ident, PathArguments, Result, ReturnType, Signature,
    Type, TypeParamBound,
};

/// A parameter of a remote function or method.
pub(crate) struct Param {
    pub(crate) name: Ident,
    pub(crate) of: Type,
}

/// The form in which a call returns its values: one object, one object for each element of a tuple, or a stream.
pub(crate) enum Kind {
    Single(Type),
    Tuple(Vec<Type>),
    Iter(Type),
    Stream(Type),
}

/// The result of a signature.
pub(crate) struct Returned {
    pub(crate) fallible: bool,
    pub(crate) kind: Kind,
}

const BORROWED: &str = "a remote call cannot take borrowed arguments, since it may run on another machine: take the value, \
                        such as `String` for `&str` or `Vec<T>` for `&[T]` (mark a method of this program only #[local])";

const BORROWED_RESULT: &str =
    "a remote call gives values, not borrows: return an owned value, or mark a helper method #[local]";

/// Refuses signatures that cannot be remote.
pub(crate) fn check(signature: &Signature) -> Result<()> {
    let refuse = |spanned: &dyn quote::ToTokens, message: &str| Err(Error::new_spanned(spanned, message));
    if signature.generics.params.iter().any(|param| matches!(param, GenericParam::Lifetime(_))) {
        return refuse(&signature.generics, BORROWED);
    }
    if !signature.generics.params.is_empty() {
        return refuse(
            &signature.generics,
            "a generic function lists its types: `#[remote(for_types(u32, String))]`; a method cannot be generic",
        );
    }
    if let syn::Safety::Unsafe(unsafety) = &signature.safety {
        return refuse(unsafety, "a remote function or method cannot be unsafe");
    }
    if let Some(variadic) = &signature.variadic {
        return refuse(variadic, "a remote function cannot be variadic");
    }
    Ok(())
}

/// The parameters without `self`.
pub(crate) fn params(signature: &Signature) -> Result<Vec<Param>> {
    let mut params = Vec::new();
    for (at, input) in signature.inputs.iter().enumerate() {
        let FnArg::Typed(typed) = input else { continue };
        if let Type::Reference(reference) = typed.ty.as_ref() {
            return Err(Error::new_spanned(reference, BORROWED));
        }
        if let Type::ImplTrait(impl_trait) = typed.ty.as_ref() {
            return Err(Error::new_spanned(impl_trait, "a remote call needs the exact type of each argument"));
        }
        refuse_inside(&typed.ty, BORROWED)?;
        let name = match typed.pat.as_ref() {
            syn::Pat::Ident(ident) => ident.ident.clone(),
            _ => format_ident!("arg{at}"),
        };
        params.push(Param { name, of: typed.ty.as_ref().clone() });
    }
    if params.len() > 10 {
        return Err(Error::new_spanned(
            &signature.inputs,
            "a remote call takes ten arguments at most; put them into a struct",
        ));
    }
    Ok(params)
}

/// Analyses a return type. The elements of a tuple are separate objects, unless `single` is set.
pub(crate) fn returned(output: &ReturnType, single: bool) -> Result<Returned> {
    let ReturnType::Type(_, declared) = output else {
        return Ok(Returned { fallible: false, kind: Kind::Single(syn::parse_quote!(())) });
    };
    let ok_type = inside_result(declared);
    let fallible = ok_type.is_some();
    let value = ok_type.unwrap_or_else(|| declared.as_ref().clone());
    let kind = kind_of(value, single)?;
    Ok(Returned { fallible, kind })
}

fn kind_of(value: Type, single: bool) -> Result<Kind> {
    match &value {
        Type::Tuple(tuple) if (2..=6).contains(&tuple.elems.len()) && !single => {
            Ok(Kind::Tuple(tuple.elems.iter().cloned().collect()))
        }
        Type::Reference(_) => Err(Error::new(value.span(), BORROWED_RESULT)),
        Type::ImplTrait(impl_trait) => {
            if let Some(item) = impl_trait.bounds.iter().find_map(|bound| item_of(bound, "Iterator")) {
                Ok(Kind::Iter(item))
            } else if let Some(item) = impl_trait.bounds.iter().find_map(|bound| item_of(bound, "Stream")) {
                Ok(Kind::Stream(item))
            } else {
                Err(Error::new(
                    value.span(),
                    "a remote call can give `impl Iterator<Item = T>` or `impl Stream<Item = T>`, and no other impl",
                ))
            }
        }
        _ => {
            refuse_inside(&value, BORROWED_RESULT)?;
            Ok(Kind::Single(value))
        }
    }
}

/// Refuses types that contain a borrow or a trait object, because they are not data.
fn refuse_inside(ty: &Type, borrow_message: &str) -> Result<()> {
    match ty {
        Type::Reference(reference) => Err(Error::new_spanned(reference, borrow_message)),
        Type::TraitObject(object) => Err(Error::new_spanned(
            object,
            "a trait object cannot be sent to another process, which does not know its type: use an enum, or `Local<dyn ..>` within one process",
        )),
        Type::Tuple(tuple) => {
            for element in &tuple.elems {
                refuse_inside(element, borrow_message)?;
            }
            Ok(())
        }
        Type::Array(array) => refuse_inside(&array.elem, borrow_message),
        Type::Paren(inner) => refuse_inside(&inner.elem, borrow_message),
        Type::Group(inner) => refuse_inside(&inner.elem, borrow_message),
        Type::Path(_) if is_local(ty) => Ok(()),
        Type::Path(path) => {
            for segment in &path.path.segments {
                refuse_inside_arguments(&segment.arguments, borrow_message)?;
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// As [`refuse_inside`], for the generic arguments of one segment of a path.
fn refuse_inside_arguments(arguments: &PathArguments, borrow_message: &str) -> Result<()> {
    let PathArguments::AngleBracketed(arguments) = arguments else { return Ok(()) };
    for argument in &arguments.args {
        match argument {
            GenericArgument::Type(ty) => refuse_inside(ty, borrow_message)?,
            GenericArgument::Lifetime(lifetime) if lifetime.ident != "static" => {
                return Err(Error::new_spanned(lifetime, borrow_message));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The generic arguments of the last segment of `path`, if that segment is `name`.
fn arguments_of<'a>(path: &'a syn::Path, name: &str) -> Option<&'a PathArguments> {
    let last = path.segments.last()?;
    if last.ident != name {
        return None;
    }
    Some(&last.arguments)
}

/// `T` of `Result<T, …>`, for any path of `Result`.
pub(crate) fn inside_result(ty: &Type) -> Option<Type> {
    inside(ty, "Result")
}

/// `T` of `name<T>`, for any path.
pub(crate) fn inside(ty: &Type, name: &str) -> Option<Type> {
    let Type::Path(path) = ty else { return None };
    let arguments = arguments_of(&path.path, name)?;
    first_type(arguments)
}

fn is_local(ty: &Type) -> bool {
    inside(ty, "Local").is_some() || inside(ty, "LocalOnce").is_some()
}

/// Whether the type is or contains `Local<..>` or `LocalOnce<..>`.
pub(crate) fn mentions_local(ty: &Type) -> bool {
    let text = quote!(#ty).to_string().replace(" <", "<");
    let is_name_or_bracket = |c: char| c.is_alphanumeric() || c == '_' || c == '<';
    let names_with_brackets = text.split(|c: char| !is_name_or_bracket(c));
    let mut words = names_with_brackets.flat_map(|word| word.split_inclusive('<'));
    words.any(|word| matches!(word, "Local<" | "LocalOnce<"))
}

/// `T` of `Vec<T>`.
pub(crate) fn inside_vec(ty: &Type) -> Option<Type> {
    let Type::Path(path) = ty else { return None };
    let arguments = arguments_of(&path.path, "Vec")?;
    // Vectors of other crates have another argument, such as their capacity.
    let is_std = matches!(arguments, PathArguments::AngleBracketed(bracketed) if bracketed.args.len() == 1);
    if !is_std {
        return None;
    }
    first_type(arguments)
}

fn first_type(arguments: &PathArguments) -> Option<Type> {
    let PathArguments::AngleBracketed(arguments) = arguments else { return None };
    arguments.args.iter().find_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty.clone()),
        _ => None,
    })
}

fn item_of(bound: &TypeParamBound, name: &str) -> Option<Type> {
    let TypeParamBound::Trait(bound) = bound else { return None };
    let arguments = arguments_of(&bound.path, name)?;
    let PathArguments::AngleBracketed(arguments) = arguments else { return None };
    arguments.args.iter().find_map(|argument| match argument {
        GenericArgument::AssocType(item) if item.ident == "Item" => Some(item.ty.clone()),
        _ => None,
    })
}

impl Returned {
    /// The `Output` type of the results.
    pub(crate) fn output(&self) -> TokenStream {
        match &self.kind {
            Kind::Single(value) => quote!(::actinic::__private::Single<#value>),
            Kind::Iter(item) | Kind::Stream(item) => quote!(::actinic::__private::Streaming<#item>),
            Kind::Tuple(elements) => {
                const NAMES_FROM_TWO: [&str; 5] = ["Pair", "Triple", "Quadruple", "Quintuple", "Sextuple"];
                let name = format_ident!("{}", NAMES_FROM_TWO[elements.len() - 2]);
                quote!(::actinic::__private::#name<#(#elements),*>)
            }
        }
    }

    /// The type that the caller gets.
    pub(crate) fn refs(&self) -> TokenStream {
        match &self.kind {
            Kind::Single(value) => quote!(::actinic::ObjectRef<#value>),
            Kind::Iter(item) | Kind::Stream(item) => quote!(::actinic::ObjectRefStream<#item>),
            Kind::Tuple(elements) => quote!((#(::actinic::ObjectRef<#elements>,)*)),
        }
    }

    /// A `where` clause that requires arguments and results to be `Data`. The clause is checked where the `impl` is used, so an
    /// invalid type causes only one error, at that place.
    pub(crate) fn data_clause(&self, params: &[Param]) -> TokenStream {
        let results = match &self.kind {
            Kind::Single(ty) | Kind::Iter(ty) | Kind::Stream(ty) => std::slice::from_ref(ty),
            Kind::Tuple(elements) => elements.as_slice(),
        };
        // The value of a `fallible` alias is a projection. Its bound would be ambiguous beside that of a parameter with the same type.
        let is_projection = |ty: &&Type| matches!(ty, Type::Path(path) if path.qself.is_some());
        let types = params.iter().map(|param| &param.of).chain(results.iter().filter(|ty| !is_projection(ty)));
        quote!(where #(for<'__any> #types: ::actinic::Data,)*)
    }

    /// Registers the error type of a function, so that errors keep their type when they are sent to another process.
    pub(crate) fn registered_error(&self, output: &ReturnType) -> TokenStream {
        if !self.fallible || self.streams() {
            return quote!();
        }
        let ReturnType::Type(_, declared) = output else { return quote!() };
        if mentions_self(&quote!(#declared)) {
            return quote!();
        }
        quote! {
            ::actinic::__private::inventory::submit! {
                ::actinic::__private::RegisteredError {
                    codec: || {
                        #[allow(unused_imports)]
                        use ::actinic::__private::{Portable as _, TextOnly as _};
                        (&::actinic::__private::ErrorProbe::<<#declared as ::actinic::__private::ErrorOf>::Error>::new()).codec()
                    },
                }
            }
        }
    }

    /// Converts the value of `call`, an expression of the function's own return type, into a `Given`: a `Result` with a boxed error.
    pub(crate) fn given(&self, call: &TokenStream) -> TokenStream {
        let value = match &self.kind {
            Kind::Single(_) | Kind::Tuple(_) => quote!(__value),
            Kind::Iter(_) => quote!(::actinic::__private::StreamSource::Iter(::std::boxed::Box::new(__value))),
            Kind::Stream(_) => {
                quote!(::actinic::__private::StreamSource::Async(::actinic::__private::StreamExt::boxed(__value)))
            }
        };
        if self.fallible {
            quote! {
                match #call {
                    ::std::result::Result::Ok(__value) => ::std::result::Result::Ok(#value),
                    ::std::result::Result::Err(__error) => {
                        #[allow(unused_imports)]
                        use ::actinic::__private::BoxesAnyError as _;
                        ::std::result::Result::Err(::actinic::__private::ErrorBoxer::of(&__error).box_error(__error))
                    }
                }
            }
        } else {
            quote!({ let __value = #call; ::std::result::Result::Ok(#value) })
        }
    }

    /// The type of the value, if that may be an alias of a `Result`. Only the compiler can tell.
    pub(crate) fn possible_alias(&self) -> Option<&Type> {
        match &self.kind {
            Kind::Single(value @ (Type::Path(_) | Type::Group(_))) if !self.fallible => Some(value),
            _ => None,
        }
    }

    /// Whether the results are an iterator or an asynchronous stream.
    pub(crate) fn streams(&self) -> bool {
        matches!(self.kind, Kind::Iter(_) | Kind::Stream(_))
    }

    /// Whether the results are an asynchronous stream.
    pub(crate) fn is_stream(&self) -> bool {
        matches!(self.kind, Kind::Stream(_))
    }
}

/// Whether the type contains `Self`, which has another meaning outside of its `impl`.
fn mentions_self(ty: &TokenStream) -> bool {
    ty.to_string().split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "Self")
}

/// The types of a signature as text.
pub(crate) fn text(signature: &Signature) -> String {
    let inputs = &signature.inputs;
    let output = &signature.output;
    quote!((#inputs) #output).to_string()
}
