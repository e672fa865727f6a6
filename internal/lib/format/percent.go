package format

import "fmt"

// Percent formats a share from 0 to 1 as a whole percentage. It does not round to 0 % or 100 %:
// 0.004 becomes "<1 %" and 0.996 becomes ">99 %".
func Percent(share float64) string {
	switch {
	case share > 0 && share < 0.01:
		return "<1 %"
	case share > 0.99 && share < 1:
		return ">99 %"
	default:
		return fmt.Sprintf("%.0f %%", 100*share)
	}
}
