//! Services, tasks and stacks.
