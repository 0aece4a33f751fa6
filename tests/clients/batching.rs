//! The results of plugins do not depend on how records were batched.
