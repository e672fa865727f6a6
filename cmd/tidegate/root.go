package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/admin"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/configure"
	"github.com/tidegate/tidegate/internal/cli/daemon"
	"github.com/tidegate/tidegate/internal/cli/oncall"
	"github.com/tidegate/tidegate/internal/cli/practice"
	"github.com/tidegate/tidegate/internal/cli/routers"
	"github.com/tidegate/tidegate/policy/reason"
)

// rootCommand builds the command tree and defines the global flags.
func rootCommand(a *cli.App) *cobra.Command {
	a.Version = version()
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
			return cli.UnknownCommandError(cmd, args[0])
		},
		Args: cobra.ArbitraryArgs,
		// Setting Version enables "tidegate --version", which many users try first.
		Version: a.Version,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			a.DefaultToLocalNode()
			a.TimeoutGiven = cmd.Flags().Changed("timeout")
			return cli.CheckFlags(cmd)
		},
	}
	root.SetVersionTemplate("tidegate {{.Version}}\n")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return &client.UsageError{Text: fmt.Sprintf("%s; see %s --help", cli.DescribeFlagError(err), cmd.CommandPath())}
	})
	f := root.PersistentFlags()
	f.StringSliceVar(&a.Servers, "server", cli.SplitCommaList(a.Env("TIDEGATE_SERVER")), "servers, host:port, tried in this order (TIDEGATE_SERVER)")
	f.StringVar(&a.TLSDir, "tls-dir", a.Env("TIDEGATE_TLS_DIR"), "directory with ca.pem, cert.pem, key.pem (TIDEGATE_TLS_DIR)")
	f.StringVarP(&a.Format, "output", "o", "table", "output format: table, wide (all columns and details), json or yaml")
	cli.DurationVar(f, &a.Timeout, "timeout", 15*time.Second, "timeout for a response; the default rises to 1m for a large inventory")
	f.BoolVar(&a.Consistent, "consistent", false,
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
			oncall.StatusCommand(a), oncall.AttackCommand(a), oncall.MitigationCommand(a), oncall.ApprovalCommand(a), oncall.SignalCommand(a), oncall.ReportCommand(a),
			oncall.RulesCommand(a), routers.PeersCommand(a), oncall.DetectorCommand(a), oncall.UpstreamCommand(a), oncall.ScrubberCommand(a), oncall.DeskCommand(a),
		},
		"configure": {
			configure.ApplyCommand(a), configure.PlanCommand(a), configure.ImportCommand(a), configure.CustomerCommand(a), configure.DocumentCommand(a),
			configure.LinksCommand(a), routers.RouterCommand(a), configure.PolicyCommand(a),
		},
		"administer": {admin.InitCommand(a), admin.CheckCommand(a), admin.ClusterCommand(a), admin.AuditCommand(a), admin.PkiCommand(a), admin.TokenCommand(a), versionCommand(a)},
		"daemons":    {daemon.ServeCommand(a), daemon.SpeakerCommand(a), daemon.FlowsCommand(a)},
		"test":       {practice.DemoCommand(a), practice.DrillCommand(a), practice.LabCommand(a)},
		"": {
			exitCodesTopic(), reasonCodesTopic(), matchHelpTopic(), manCommand(a, root), admin.PermitProbesCommand(a),
		},
	} {
		for _, c := range commands {
			c.GroupID = group
			root.AddCommand(c)
		}
	}
	cli.AcceptAllSpellings(f)
	for _, c := range cli.CommandTree(root) {
		cli.AcceptAllSpellings(c.Flags())
	}
	setUpHelp(root)
	return root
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
	}{{"Refusals:", refusals}, {"Other verdicts:", verdicts}, {"Errors from the contacted node:", apierror.Reasons()}} {
		fmt.Fprintf(w, "\n%s\n\n", group.title)
		for _, r := range group.codes {
			fmt.Fprintf(w, "  %s\t%s\n", r.Code, r.Meaning)
		}
	}
	w.Flush() //nolint:errcheck // a strings.Builder cannot fail
	return &cobra.Command{Use: "reason-codes", Short: "what the codes of verdicts and refusals mean", Long: b.String()}
}

// run executes one command line and returns the exit code.
func run(ctx context.Context, a *cli.App, args []string) int {
	root := rootCommand(a)
	root.SetArgs(args)
	root.SetIn(a.Stdin)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return client.ExitDone
	}
	code := client.ExitCodeFor(err)
	if _, printed := errors.AsType[*cli.PrintedError](err); printed {
		return code
	}
	if !a.CommandStarted {
		code = client.ExitUsage
	}
	a.PrintError(err)
	a.PrintRetryHint(code)
	return code
}
