//! What a new user installs and runs first, and the scripts that `init` writes.

mod first_steps;
mod installation;
mod keyless;
mod scripts;
