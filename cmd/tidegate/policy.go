package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/cli/policycheck"
	"github.com/tidegate/tidegate/internal/config/strict"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) policyCommand() *cobra.Command {
	return a.newCommandGroup("policy", "list, show and test policies", "",
		a.policyListCommand(), a.policyShowCommand(), a.policyTestCommand(), a.policyDefaultsCommand(),
		a.policyVariablesCommand())
}

func (a *app) policyListCommand() *cobra.Command {
	return a.newLongRunningCommand("list", "list policies in the order in which they are evaluated", "", exactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			r, err := c.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: "Policy"})
			if err != nil {
				return err
			}
			return p.Policies(r)
		})
}

func (a *app) policyShowCommand() *cobra.Command {
	return a.newClientCommand("show NAME", "print one policy in a form that apply accepts", "", exactArgs("NAME"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			r, err := c.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Policy", Name: args[0]}})
			if err != nil {
				return err
			}
			return p.Document(r)
		})
}

func (a *app) policyVariablesCommand() *cobra.Command {
	return a.newCommand("variables", "list the variables that a policy's condition may use", "", exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error { return p.ConditionVariables() })
}

func (a *app) policyTestCommand() *cobra.Command {
	var cases, inventory []string
	var why bool
	c := a.newCommand("test -f CASES --inventory FILE|DIR", "test policies against the test cases in a file",
		"Evaluates the signals of each test case against the documents in --inventory, and compares the\n"+
			"verdicts and rules with the expected ones. It runs locally, without a cluster, using the same code as\n"+
			"the cluster. The exit code is non-zero if a case fails, so you can run it in CI before you apply a\n"+
			"changed policy.", exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if why && p.Format != output.Table {
				return &client.UsageError{Text: "--why prints text only: omit -o"}
			}
			list, err := a.readPolicyCases(cases)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			docs := documentFlags{files: inventory}
			protos, err := docs.loadDocuments(a)
			if err != nil {
				return err
			}
			if _, violations, _ := api.NewRehearsal(protos); len(violations) > 0 {
				return client.UsageErrorWithPositions(violations, docs.loaded)
			}
			done := a.startProgress(fmt.Sprintf("evaluating %d cases", len(list)))
			results, err := policycheck.Run(list, func() (*api.Rehearsal, []*pb.FieldViolation, string) { return api.NewRehearsal(protos) })
			done()
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			if err := p.PolicyTestResults(results, why); err != nil {
				return err
			}
			if n := policycheck.CountFailed(results); n > 0 {
				return markErrorAsPrinted(fmt.Errorf("%d of %d test cases did not give the expected result", n, len(results)))
			}
			return nil
		})
	c.Flags().StringArrayVarP(&cases, "file", "f", nil,
		"file or directory with test cases, or - for standard input; repeatable (mandatory)")
	c.Flags().StringArrayVar(&inventory, "inventory", nil,
		"file or directory with documents, or - for standard input; repeatable (mandatory)")
	c.Flags().BoolVar(&why, "why", false, "print the history of each case's mitigation, as mitigation show --why does")
	for _, f := range []string{"file", "inventory"} {
		c.MarkFlagRequired(f) //nolint:errcheck // fails only for a flag that does not exist
	}
	return c
}

// readPolicyCases reads policy test cases from the given files and directories.
func (a *app) readPolicyCases(paths []string) ([]policycheck.Case, error) {
	var out []policycheck.Case
	for _, path := range paths {
		files, _, err := strict.Read(path, a.stdin)
		if err != nil {
			return nil, err
		}
		for _, f := range files {
			list, err := policycheck.Parse(f.Name, f.Data)
			if err != nil {
				return nil, err
			}
			out = append(out, list...)
		}
	}
	return out, nil
}
