package main

import "github.com/spf13/cobra"

// labCommand returns the group of commands that run a lab and its nodes. They are part of this
// binary so that a lab container needs no other program.
func (a *app) labCommand() *cobra.Command {
	return a.newCommandGroup("lab", "run a test lab, or one of its components, on this machine",
		"Runs test labs for drills on your own machine. Do not use these commands in a production network.",
		a.labUpCommand(), a.labDownCommand(), a.labCheckCommand(), a.labPrepareCommand(), a.labEdgeCommand(),
		a.labTrafficCommand(), a.labDetectCommand(), a.labNetCommand(), a.labWaitCommand())
}
