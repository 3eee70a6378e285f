"""What the commands share that submit, watch or stop a task."""
