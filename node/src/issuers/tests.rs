//! Tokens and issuers that tests make themselves.
