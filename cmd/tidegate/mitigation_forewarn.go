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
	"github.com/tidegate/tidegate/internal/userinput"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// forewarn previews a request that may discard or has an ambiguous match, and prints its caution on standard error, where scripts expect it.
// A user at a terminal is asked to confirm; otherwise the request goes ahead.
func (a *app) forewarn(ctx context.Context, p *output.Printer, f *startFlags, order *pb.PreviewRequest) error {
	doubt := userinput.MatchDoubt(f.match)
	mayDiscard := len(f.actions()) == 0 || f.action.GetDiscard() || f.action.GetUpstream() != ""
	if doubt == "" && !mayDiscard {
		return nil
	}
	var v *pb.Verdict
	if err := a.ask(ctx, func(ctx context.Context, c *client.Client) error {
		r, err := c.Mitigations.Preview(ctx, order)
		v = r.GetVerdict()
		return err
	}); err != nil {
		return err
	}
	caution := withMatchDoubt(v.GetCaution(), doubt)
	ambiguous := doubt != "" && v.GetKind() != pb.VerdictKind_VERDICT_KIND_REFUSED
	harmful := caution != "" && v.GetKind() == pb.VerdictKind_VERDICT_KIND_MITIGATED
	if !ambiguous && !harmful {
		return nil
	}
	a.notice("caution: " + caution)
	if p.Width > 0 { // the answer goes to the terminal as well
		p.Confirmed = v.GetCaution()
	}
	in, isFile := a.stdin.(*os.File)
	interactive := !f.yes && isFile && term.IsTerminal(int(in.Fd()))
	if interactive && !saysYes(ctx, a.stdin, a.stderr) {
		return &client.RefusedError{Verdict: &pb.Verdict{Code: "not_confirmed", Text: "nothing was changed"}}
	}
	return nil
}

// saysYes asks whether to go on. Everything but a yes is a no, also the end of ctx.
func saysYes(ctx context.Context, in io.Reader, out io.Writer) bool {
	fmt.Fprint(out, "Go on? [y/N] ")
	answer := make(chan string, 1)
	go func() { // nothing ends a read from a terminal: it lasts as long as the process
		line, _ := bufio.NewReader(in).ReadString('\n') // what was not typed is a no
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
