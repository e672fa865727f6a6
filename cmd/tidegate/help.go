package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/output"
)

// helpWidth is the width of help texts in columns. It equals the width that is assumed for output
// that is not a terminal.
const helpWidth = 100

const rootLong = `tidegate detects DDoS attacks in flows, and mitigates them with BGP FlowSpec rules.
It never acts on protected addresses, such as the point-to-point links of customers.
To try it without any configuration, run: tidegate demo

Set up
  init                     create the config file and certificates for a new node
  import table             import customers from a spreadsheet
  apply                    store routers, policies and other documents
  router setup             print a router's configuration for its BGP sessions
  detector live            enable automatic mitigation for some or all customers

Check
  cluster status           are the nodes up?
  detector status          would an attack be detected?
  peers                    are the routers receiving the rules?

On call
  attack list              list attacks, and those that need operator action
  attack show              show the traffic, the effect of the rules, and the next steps
  customer traffic         find out why a customer's connection is slow
  customer lookup          find the customer that owns an address
  desk                     sign in to the web UI
  mitigation start         announce a rule
  mitigation withdraw      withdraw a mitigation
  mitigation withdraw-all  withdraw all mitigations

Afterwards
  report                   generate a report on a mitigation or a period`

const rootFooter = `
To connect, set TIDEGATE_SERVER=host:port and TIDEGATE_TLS_DIR=DIRECTORY, or use --server and
--tls-dir. Neither is needed if you are root on a node.

tidegate COMMAND --help explains a command, and tidegate help all lists every one.
Other help topics: match, exit-codes, reason-codes.
`

// setUpHelp installs the root command's short help and the help topic "all", and groups the flags
// in the help of commands that have many.
func setUpHelp(root *cobra.Command) {
	all := &cobra.Command{Use: "all", Short: "list every command", Long: "Run tidegate help all."}
	root.AddCommand(all)
	standard := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		hideBooleanValues(c)
		switch c {
		case root:
			printRootHelp(c.OutOrStdout(), root)
		case all:
			printAllCommands(c.OutOrStdout(), root)
		default:
			if groups := flagGroupsOf(c); groups != nil {
				plain := "Flags:\n" + c.LocalFlags().FlagUsages()
				fmt.Fprintf(c.OutOrStdout(), "%s\n\n%s", cmp.Or(c.Long, c.Short), strings.Replace(c.UsageString(), plain, groupedFlagUsages(c, groups), 1))
			} else {
				standard(c, args)
			}
		}
	})
}

func printRootHelp(w io.Writer, root *cobra.Command) {
	fmt.Fprintf(w, "%s\n\nAll commands\n", root.Long)
	for _, group := range root.Groups() {
		var names []string
		for _, c := range root.Commands() {
			if c.GroupID == group.ID {
				names = append(names, c.Name())
			}
		}
		output.WriteWrapped(w, fmt.Sprintf("  %-12s", group.Title), strings.Join(names, ", "), helpWidth)
	}
	fmt.Fprint(w, rootFooter)
}

func printAllCommands(w io.Writer, root *cobra.Command) {
	for _, group := range root.Groups() {
		fmt.Fprintln(w, group.Title)
		for _, top := range root.Commands() {
			if top.GroupID != group.ID {
				continue
			}
			for _, c := range commandTree(top) {
				output.WriteWrapped(w, fmt.Sprintf("  %-28s ", relativeCommandPath(root, c)), c.Short, helpWidth)
			}
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintf(w, "Global flags:\n%s", root.PersistentFlags().FlagUsagesWrapped(helpWidth))
}

// commandTree returns c and all of its visible descendants, with c first.
func commandTree(c *cobra.Command) []*cobra.Command {
	tree := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			tree = append(tree, commandTree(sub)...)
		}
	}
	return tree
}

// relativeCommandPath returns the command path of c relative to its ancestor parent, such as
// "cluster status" for "tidegate cluster status".
func relativeCommandPath(parent, c *cobra.Command) string {
	return strings.TrimPrefix(c.CommandPath(), parent.CommandPath()+" ")
}

// findGrandchildCommands returns the paths of the commands with the given name two levels below
// parent. For the root command and "status", these include "cluster status".
func findGrandchildCommands(parent *cobra.Command, name string) (paths []string) {
	for _, c := range commandTree(parent)[1:] {
		if c.Name() == name && c.Parent().Parent() == parent {
			paths = append(paths, relativeCommandPath(parent, c))
		}
	}
	return paths
}
