package newnode

import "strings"

// CollectorArgs returns the arguments of "tidegate flows" in the contents of a FlowsFile.
func CollectorArgs(text string) (args []string) {
	for _, option := range parseOptionsLine(text) {
		flag, value, hasValue := strings.Cut(strings.Replace(option, "=", " ", 1), " ")
		if hasValue {
			flag += "=" + strings.Trim(value, `'"`)
		}
		args = append(args, flag)
	}
	return args
}
