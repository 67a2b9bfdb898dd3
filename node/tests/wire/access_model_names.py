"""The names of projects and environments in the access model. Each has two: its first name, and that name with `RENAMED` at its end."""

from dataclasses import dataclass, field
from itertools import product

RENAMED = "-renamed"


def canonical(path: str) -> str:
    """Returns the path with the first names, by which the model knows it."""
    return path.replace(RENAMED, "")


def name_of(place: str, path: str) -> str:
    """Returns the name that `path` has for a project or an environment, or nothing if the path is outside it."""
    return path.split("/")[place.count("/")] if f"{canonical(path)}/".startswith(f"{place}/") else ""


@dataclass
class Names:
    # The projects and environments that have their second name now.
    renamed: set[str] = field(default_factory=set)
    # The projects and environments whose other name is a former name that is not released.
    with_former: set[str] = field(default_factory=set)

    def rename(self, place: str) -> None:
        self.renamed ^= {place}
        self.with_former.add(place)

    def other(self, place: str) -> str:
        """Returns the name that a project or an environment does not have now."""
        return place.rpartition("/")[2] + RENAMED * (place not in self.renamed)

    def working(self, path: str) -> list[str]:
        """Returns all spellings that lead to a path. The first has as many first names as still work."""
        parts, choices = path.split("/"), []
        for count, part in enumerate(parts, 1):
            place = "/".join(parts[:count])
            if place in self.with_former:
                choices.append([part, part + RENAMED])
            else:
                choices.append([part + RENAMED * (place in self.renamed)])
        return ["/".join(names) for names in product(*choices)]

    def works(self, path: str) -> bool:
        return path in self.working(canonical(path))

    def usual(self, path: str) -> str:
        """Returns the spelling of a client that changes its settings only when a name is released."""
        return self.working(path)[0]

    def present(self, path: str) -> str:
        parts = path.split("/")
        return "/".join(part + RENAMED * ("/".join(parts[:count]) in self.renamed) for count, part in enumerate(parts, 1))
