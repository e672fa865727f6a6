package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/internal/cli"
)

func commandsForHelp() *cobra.Command {
	a := &cli.App{Env: func(string) string { return "" }}
	return rootCommand(a)
}

func helpText(t *testing.T, topic string) string {
	t.Helper()
	var out strings.Builder
	root := commandsForHelp()
	root.SetOut(&out)
	root.SetArgs(strings.Fields("help " + topic))
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// TestTopLevelHelpListsOnlyRealCommands checks that every command in the hand-written overview of
// "tidegate help" also appears in the generated list of "tidegate help all".
func TestTopLevelHelpListsOnlyRealCommands(t *testing.T) {
	all := helpText(t, "all")
	tasks := regexp.MustCompile(`(?m)^  ([a-z-]+(?: [a-z-]+)?)  `).FindAllStringSubmatch(helpText(t, ""), -1)
	if len(tasks) < 12 {
		t.Fatalf("the top-level help lists %d commands, want at least 12: %q", len(tasks), tasks)
	}
	for _, task := range tasks {
		if !strings.Contains(all, "\n  "+task[1]+"  ") {
			t.Errorf("the top-level help lists %q, which is missing from help all", task[1])
		}
	}
}

// TestLongFlagListsAreGrouped checks that each command's help lists all of its visible flags, and
// splits them into groups if there are more than 15.
func TestLongFlagListsAreGrouped(t *testing.T) {
	const long = 15 // more flags than this fill a screen
	root := commandsForHelp()
	for _, c := range cli.CommandTree(root)[1:] {
		text := helpText(t, cli.RelativeCommandPath(root, c))
		flags := 0
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			flags++
			if !f.Hidden && !strings.Contains(text, " --"+f.Name+" ") {
				t.Errorf("the help of %s lacks --%s", c.CommandPath(), f.Name)
			}
		})
		if flags > long && !strings.Contains(text, "Common flags:") {
			t.Errorf("the help of %s has %d flags in one list, want them grouped", c.CommandPath(), flags)
		}
	}
}

// TestNestedCommandIsSuggested checks that the error for the unknown command "tidegate freeze"
// suggests "cluster freeze".
func TestNestedCommandIsSuggested(t *testing.T) {
	if err := cli.UnknownCommandError(commandsForHelp(), "freeze"); !strings.Contains(err.Error(), `"cluster freeze"`) {
		t.Errorf("unknownCommandError(freeze) = %q, want it to suggest cluster freeze", err)
	}
}
