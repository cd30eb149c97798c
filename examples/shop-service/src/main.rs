//! The executable of the shop.

fn main() -> actinic::Result<std::process::ExitCode> {
    shop_service::server::run(actinic::Runtime::builder())
}
