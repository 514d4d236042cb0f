//! The client for services that speak HTTP.
