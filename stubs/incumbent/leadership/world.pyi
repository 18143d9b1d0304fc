from incumbent.leadership.support.environment import Environment

World = Environment
