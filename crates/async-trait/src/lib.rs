//! `#[async_trait]` for the traits of this workspace: an `async fn` becomes a method that returns a boxed future.
//! `#[boxed]` does the same for one function outside a trait.
//!
//! ```text
//! async fn put(&self, name: &str, bytes: Bytes) -> T
//! fn put<'call>(&'call self, name: &'call str, bytes: Bytes) -> Pin<Box<dyn Future<Output = T> + Send + 'call>>
//! ```
//!
//! The crate `async-trait` gives each borrow a lifetime of its own, and relates them in a `where` clause. rustc caches
//! no proof that it makes under such a clause, so each method proves many times over that a session or a plan is `Send`.
//! That takes seconds for one method. Here all borrows share one lifetime, and no clause is needed.
//!
//! The price: a method has no generic parameters, an argument such as `Row<'_>` must be covariant, and a trait with
//! default methods names `Send` or `Sync` as a supertrait.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::VisitMut;
use syn::{
    Attribute, Block, Error, FnArg, ImplItem, Item, Lifetime, Pat, Receiver, ReceiverKind, Result,
    ReturnType, Signature, Stmt, TraitItem, Type, TypeReference, parse_quote,
};

/// Boxes the futures of the async methods of a trait, or of an implementation of such a trait.
#[proc_macro_attribute]
pub fn async_trait(options: TokenStream, item: TokenStream) -> TokenStream {
    syn::parse_macro_input!(options as syn::parse::Nothing);
    let mut item = syn::parse_macro_input!(item as Item);
    match box_methods(&mut item) {
        Ok(()) => quote!(#item).into(),
        Err(error) => error.into_compile_error().into(),
    }
}

/// Boxes the future of one `async fn`, so that its code is compiled only in its own crate.
///
/// An unboxed future is compiled again in each crate that awaits it, with all the futures that it awaits in turn. A
/// call costs one allocation.
#[proc_macro_attribute]
pub fn boxed(options: TokenStream, item: TokenStream) -> TokenStream {
    syn::parse_macro_input!(options as syn::parse::Nothing);
    let mut function = syn::parse_macro_input!(item as syn::ImplItemFn);
    let boxed = match function.sig.asyncness {
        Some(_) => box_method(&mut function.attrs, &mut function.sig, Some(&mut function.block)),
        None => Err(Error::new_spanned(&function.sig, "`boxed` is for an `async fn`")),
    };
    match boxed {
        // An inlined copy would take the future to its caller's crate after all.
        Ok(()) => quote!(#[inline(never)] #function).into(),
        Err(error) => error.into_compile_error().into(),
    }
}

fn box_methods(item: &mut Item) -> Result<()> {
    match item {
        Item::Trait(declared) => declared.items.iter_mut().try_for_each(|item| match item {
            TraitItem::Fn(method) => box_method(&mut method.attrs, &mut method.sig, method.default.as_mut()),
            _ => Ok(()),
        }),
        Item::Impl(implemented) => implemented.items.iter_mut().try_for_each(|item| match item {
            ImplItem::Fn(method) => box_method(&mut method.attrs, &mut method.sig, Some(&mut method.block)),
            _ => Ok(()),
        }),
        other => Err(Error::new_spanned(other, "`async_trait` is for a trait or its implementation")),
    }
}

fn box_method(
    attributes: &mut Vec<Attribute>,
    signature: &mut Signature,
    body: Option<&mut Block>,
) -> Result<()> {
    if signature.asyncness.take().is_none() {
        return Ok(());
    }
    if !signature.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &signature.generics,
            "a function with a boxed future can't be generic",
        ));
    }
    let output: Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    signature.generics.params.push(parse_quote!('call));
    signature.inputs.iter_mut().for_each(|input| BorrowForCall.visit_fn_arg_mut(input));
    signature.output = parse_quote! {
        -> ::core::pin::Pin<::std::boxed::Box<dyn ::core::future::Future<Output = #output> + ::core::marker::Send + 'call>>
    };
    attributes.push(parse_quote! {
        #[allow(
            clippy::async_yields_async,
            clippy::diverging_sub_expression,
            clippy::let_unit_value,
            clippy::needless_lifetimes,
            clippy::redundant_locals,
            clippy::type_complexity
        )]
    });
    if let Some(body) = body {
        let moves = move_arguments(signature);
        // The first `return` fixes the type of the async block, so that the body's own returns are coerced to it.
        // The box comes first, so that only the arguments are written to it. `Box::pin` would copy the whole future,
        // because it must be able to drop it if the allocation fails.
        body.stmts = parse_quote! {
            let __future = ::std::boxed::Box::write(::std::boxed::Box::new_uninit(), async move {
                if let ::core::option::Option::Some(__output) = ::core::option::Option::None::<#output> {
                    return __output;
                }
                #(#moves)*
                let __output: #output = #body;
                #[allow(unreachable_code)]
                __output
            });
            ::std::boxed::Box::into_pin(__future)
        };
    }
    Ok(())
}

/// Statements that move the owned arguments into the future. Without them, a guard that the body never names would be
/// dropped before the future starts.
fn move_arguments(signature: &mut Signature) -> Vec<Stmt> {
    let mut moves = Vec::new();
    for (position, input) in signature.inputs.iter_mut().enumerate() {
        let FnArg::Typed(argument) = input else { continue };
        if matches!(*argument.ty, Type::Reference(_)) {
            continue;
        }
        let pattern = (*argument.pat).clone();
        let name = match &pattern {
            Pat::Ident(named) => named.ident.clone(),
            _ => {
                let name = format_ident!("__argument{position}");
                moves.push(parse_quote!(let #name = #name;));
                name
            }
        };
        moves.push(parse_quote!(let #pattern = #name;));
        *argument.pat = parse_quote!(#name);
    }
    moves
}

/// Names the elided lifetimes of an argument `'call`. Those behind a reference stay: they outlive it anyway.
struct BorrowForCall;

impl VisitMut for BorrowForCall {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('call));
        }
        // A receiver with a type, such as `self: &Arc<Self>`.
        syn::visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('call));
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('call);
        }
    }

    /// The elided lifetimes of `Fn(&T)` belong to the calls of the closure.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
}
