package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// previewAndConfirm previews a request that may discard traffic. It prints any resulting caution to
// standard error, where scripts expect it. If there is a caution and standard input is a terminal,
// the user must confirm, unless --yes is set. It returns nil if the request may proceed.
func (a *app) previewAndConfirm(ctx context.Context, p *output.Printer, f *startFlags, req *pb.PreviewRequest) error {
	mayDiscard := len(f.givenActionFlags()) == 0 || f.action.GetDiscard() || f.action.GetUpstream() != ""
	if !mayDiscard {
		return nil
	}
	var v *pb.Verdict
	if err := a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		r, err := c.Mitigations.Preview(ctx, req)
		v = r.GetVerdict()
		return err
	}); err != nil {
		return err
	}
	caution := v.GetCaution()
	if caution == "" || v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
		return nil
	}
	a.printNotice("caution: " + caution)
	if p.Width > 0 {
		// Standard output is a terminal too, so the user has just seen the caution. The printed
		// result must not repeat it.
		p.Confirmed = v.GetCaution()
	}
	return a.confirmOnTerminal(ctx, f.yes)
}

// confirmOnTerminal asks the user whether to continue if standard input is a terminal and yes is
// false. It returns a refusal if the user declines.
func (a *app) confirmOnTerminal(ctx context.Context, yes bool) error {
	in, isFile := a.stdin.(*os.File)
	interactive := !yes && isFile && term.IsTerminal(int(in.Fd()))
	if interactive && !promptYesNo(ctx, a.stdin, a.stderr) {
		return &client.RefusedError{Verdict: &pb.Verdict{Code: "not_confirmed", Text: "nothing was changed"}}
	}
	return nil
}

// promptYesNo asks the user whether to continue, and reports whether the answer is "y" or "yes". It
// returns false if ctx is done first.
func promptYesNo(ctx context.Context, in io.Reader, out io.Writer) bool {
	fmt.Fprint(out, "Continue? [y/N] ")
	answer := make(chan string, 1)
	// A read from a terminal cannot be cancelled, so this goroutine may last until the process
	// exits.
	go func() {
		// The error is ignored, because missing input counts as "no".
		line, _ := bufio.NewReader(in).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case text := <-answer:
		return text == "y" || text == "yes"
	case <-ctx.Done():
		fmt.Fprintln(out)
		return false
	}
}
