package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/internal/cli"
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
  status                   is everything all right?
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
			for _, c := range cli.CommandTree(top) {
				output.WriteWrapped(w, fmt.Sprintf("  %-28s ", cli.RelativeCommandPath(root, c)), c.Short, helpWidth)
			}
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintf(w, "Global flags:\n%s", root.PersistentFlags().FlagUsagesWrapped(helpWidth))
}

// flagGroup is a section of flags in a command's help. It has a heading, and the space-separated
// names of its flags in display order.
type flagGroup struct{ title, names string }

// flagGroupsOf returns the flag sections for the help of c, or nil if c has too few flags to need
// any. Related commands share their sections, and each shows only the flags that it defines.
func flagGroupsOf(c *cobra.Command) []flagGroup {
	const common = "Common flags"
	kafka := flagGroup{"Kafka", "kafka kafka-topic kafka-tls kafka-ca kafka-cert kafka-key kafka-user kafka-password-file kafka-sasl allow-plaintext"}
	switch cli.RelativeCommandPath(c.Root(), c) {
	case "mitigation start", "mitigation preview", "mitigation change":
		return []flagGroup{
			{common, "target vector match discard rate reason lifetime prepared preview"},
			{"Other actions", "scrubber upstream rtbh redirect redirect-ip copy mark sample continue"},
			{"Rollout", "group at-once break-glass yes"},
		}
	case "signal send", "signal preview", "signal end":
		return []flagGroup{
			{common, "attack target vector bps pps confidence"},
			{"The attack's packets", "signature protocol sport dport length source inseparable"},
		}
	case "flows":
		return []flagGroup{
			{common, "listen from detect sampling memory"},
			{"Detection", "observe until-live detect-config name shard merge-baselines"},
			{"Storage and queries", "data keep minutes answer answer-tls"},
			kafka,
		}
	case "flows replay":
		return []flagGroup{
			{common, "inventory since until sampling detect-config save-baselines"},
			{"ClickHouse", "clickhouse clickhouse-database clickhouse-table clickhouse-user clickhouse-password-file"},
			kafka,
		}
	}
	return nil
}

// hideBooleanValues keeps pflag from printing "[=true|false]" after each boolean flag in the help
// of c. It wraps their values, which hides the method IsBoolFlag.
func hideBooleanValues(c *cobra.Command) {
	hide := func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			f.Value = struct{ pflag.Value }{f.Value}
		}
	}
	c.Flags().VisitAll(hide)
	c.InheritedFlags().VisitAll(hide)
}

// groupedFlagUsages returns the usage text of the local flags of c, section by section. Flags that
// are in no section are listed last, under "Other flags".
func groupedFlagUsages(c *cobra.Command, groups []flagGroup) string {
	var all []string
	c.LocalFlags().VisitAll(func(f *pflag.Flag) { all = append(all, f.Name) })
	var sections []string
	shown := map[string]bool{}
	for _, group := range append(groups, flagGroup{"Other flags", strings.Join(all, " ")}) {
		var set pflag.FlagSet
		for name := range strings.FieldsSeq(group.names) {
			if f := c.LocalFlags().Lookup(name); f != nil && !shown[name] {
				shown[name] = true
				set.AddFlag(f)
			}
		}
		if set.HasAvailableFlags() {
			sections = append(sections, group.title+":\n"+set.FlagUsagesWrapped(helpWidth))
		}
	}
	return strings.Join(sections, "\n")
}

// manCommand returns the hidden command that writes the man pages of all commands below root. It is
// used to build a release.
func manCommand(a *cli.App, root *cobra.Command) *cobra.Command {
	c := a.NewCommand("man DIRECTORY", "write the manual pages into a directory", "", cli.ExactArgs("DIRECTORY"),
		func(_ context.Context, _ *output.Printer, args []string) error {
			helpToMarkdown(root)
			if err := doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "tidegate " + a.Version, Manual: "tidegate"}, args[0]); err != nil {
				return fmt.Errorf("cannot write the manual pages: %w", err)
			}
			return nil
		})
	c.Hidden = true
	return c
}

// helpToMarkdown escapes the plain-text help of c and its subcommands in place, because cobra/doc
// reads it as Markdown.
func helpToMarkdown(c *cobra.Command) {
	escape := strings.NewReplacer(`\`, `\\`, "<", `\<`, "*", `\*`, "_", `\_`)
	paragraphs := strings.Split(c.Long, "\n\n")
	for i, p := range paragraphs {
		if strings.Contains(p, "  ") {
			// Two spaces indicate aligned columns or an example, which become a code block.
			paragraphs[i] = "\n```\n" + p + "\n```"
		} else {
			paragraphs[i] = escape.Replace(p)
		}
	}
	c.Long = strings.Join(paragraphs, "\n\n")
	c.DisableAutoGenTag = true
	for _, sub := range c.Commands() {
		helpToMarkdown(sub)
	}
}
