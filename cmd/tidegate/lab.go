package main

import "github.com/spf13/cobra"

// labCommand returns the group of commands that run a lab and its nodes. They are part of this
// binary so that a lab container needs no other program.
func (a *app) labCommand() *cobra.Command {
	return a.newCommandGroup("lab", "run a lab on this machine, or a part of one",
		"For drills on a machine of your own. Do not use it in a production network.",
		a.labUpCommand(), a.labDownCommand(), a.labCheckCommand(), a.labPrepareCommand(), a.labEdgeCommand(),
		a.labTrafficCommand(), a.labDetectCommand(), a.labNetCommand(), a.labWaitCommand())
}
