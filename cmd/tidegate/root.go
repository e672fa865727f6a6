package main

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/policy/reason"
)

// rootCommand builds the command tree and defines the global flags.
func (a *app) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:          "tidegate",
		Short:        "BGP FlowSpec mitigation controller",
		Long:         rootLong,
		SilenceUsage: true, SilenceErrors: true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: true},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			return unknownCommandError(cmd, args[0])
		},
		Args: cobra.ArbitraryArgs,
		// Setting Version enables "tidegate --version", which many users try first.
		Version: version(),
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			a.defaultToLocalNode()
			a.timeoutGiven = cmd.Flags().Changed("timeout")
			return checkMandatoryFlags(cmd)
		},
	}
	root.SetVersionTemplate("tidegate {{.Version}}\n")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return &client.UsageError{Text: fmt.Sprintf("%s; see %s --help", describeFlagError(err), cmd.CommandPath())}
	})
	f := root.PersistentFlags()
	f.StringSliceVar(&a.servers, "server", splitCommaList(a.env("TIDEGATE_SERVER")), "servers, host:port, tried in this order (TIDEGATE_SERVER)")
	f.StringVar(&a.tlsDir, "tls-dir", a.env("TIDEGATE_TLS_DIR"), "directory with ca.pem, cert.pem, key.pem (TIDEGATE_TLS_DIR)")
	f.StringVarP(&a.format, "output", "o", "table", "output format: table, wide (all columns and details), json or yaml")
	durationVar(f, &a.timeout, "timeout", 15*time.Second, "timeout for a response; the default rises to 1m for a large inventory")
	f.BoolVar(&a.consistent, "consistent", false,
		"use linearizable reads: query the leader, so that the response reflects all completed writes")
	root.AddGroup(
		&cobra.Group{ID: "operate", Title: "Operate:"},
		&cobra.Group{ID: "configure", Title: "Configure:"},
		&cobra.Group{ID: "administer", Title: "Administer:"},
		&cobra.Group{ID: "daemons", Title: "Daemons:"},
		&cobra.Group{ID: "test", Title: "Test:"},
	)
	for group, commands := range map[string][]*cobra.Command{
		"operate": {
			a.attackCommand(), a.mitigationCommand(), a.approvalCommand(), a.signalCommand(), a.reportCommand(),
			a.rulesCommand(), a.peersCommand(), a.detectorCommand(), a.upstreamCommand(), a.scrubberCommand(), a.deskCommand(),
		},
		"configure": {
			a.applyCommand(), a.planCommand(), a.importCommand(), a.customerCommand(), a.documentCommand(),
			a.linksCommand(), a.routerCommand(), a.policyCommand(),
		},
		"administer": {a.initCommand(), a.checkCommand(), a.clusterCommand(), a.auditCommand(), a.pkiCommand(), a.tokenCommand(), a.versionCommand()},
		"daemons":    {a.serveCommand(), a.speakerCommand(), a.flowsCommand()},
		"test":       {a.demoCommand(), a.drillCommand(), a.labCommand()},
		"": {
			exitCodesTopic(), reasonCodesTopic(), matchHelpTopic(), a.manCommand(root), a.permitProbesCommand(),
		},
	} {
		for _, c := range commands {
			c.GroupID = group
			root.AddCommand(c)
		}
	}
	setUpHelp(root)
	return root
}

// mandatorySuffix is appended to the usage text of a mandatory flag. checkMandatoryFlags removes it
// when it quotes that text in an error.
const mandatorySuffix = " (mandatory)"

// checkMandatoryFlags returns a usage error that names and describes the first required flag that
// is not set.
func checkMandatoryFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if err == nil && !f.Changed && slices.Contains(f.Annotations[cobra.BashCompOneRequiredFlag], "true") {
			err = &client.UsageError{Text: fmt.Sprintf("--%s is missing: %s; see %s --help", f.Name, strings.TrimSuffix(f.Usage, mandatorySuffix), cmd.CommandPath())}
		}
	})
	return err
}

func splitCommaList(s string) []string {
	var out []string
	for part := range strings.SplitSeq(s, ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			out = append(out, part)
		}
	}
	return out
}

// exitCodesTopic returns the help topic `tidegate help exit-codes`. Cobra treats a command without
// a run function as a help topic.
func exitCodesTopic() *cobra.Command {
	var b strings.Builder
	b.WriteString("Commands exit with one of these codes:\n\n")
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, c := range client.ExitCodes() {
		fmt.Fprintf(w, "  %d\t%s\n", c.Code, c.Meaning)
	}
	w.Flush() //nolint:errcheck // a strings.Builder cannot fail
	return &cobra.Command{Use: "exit-codes", Short: "what the exit codes mean", Long: b.String()}
}

// reasonCodesTopic returns the help topic `tidegate help reason-codes`.
func reasonCodesTopic() *cobra.Command {
	var refusals, verdicts []reason.Info
	for _, r := range reason.All() {
		if r.Refusal {
			refusals = append(refusals, r)
		} else {
			verdicts = append(verdicts, r)
		}
	}
	var b strings.Builder
	b.WriteString("Every verdict and refusal has a reason code and an explanation.\n" +
		"Later versions may add codes, but never change the meaning of existing ones.\n")
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, group := range []struct {
		title string
		codes []reason.Info
	}{{"Refusals:", refusals}, {"Other verdicts:", verdicts}, {"Errors from the contacted node:", api.Reasons()}} {
		fmt.Fprintf(w, "\n%s\n\n", group.title)
		for _, r := range group.codes {
			fmt.Fprintf(w, "  %s\t%s\n", r.Code, r.Meaning)
		}
	}
	w.Flush() //nolint:errcheck // a strings.Builder cannot fail
	return &cobra.Command{Use: "reason-codes", Short: "what the codes of verdicts and refusals mean", Long: b.String()}
}
