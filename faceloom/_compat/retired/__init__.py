"""Released functions that Faceloom no longer calls, kept for other programs. Each module is named after their former
package.
"""
