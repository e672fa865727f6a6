package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
)

// PromptYesNo asks the user whether to continue, and reports whether the answer is "y" or "yes". It
// returns false if ctx is done first.
func PromptYesNo(ctx context.Context, in io.Reader, out io.Writer) bool {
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
